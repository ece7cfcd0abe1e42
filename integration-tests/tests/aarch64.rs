//! The files of `./dev dist aarch64` in a migration on real servers, under QEMU: `./dev test aarch64`. It
//! builds them first, and unpacks Debian's C library and conda-forge's Python for that processor.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tokio::task::block_in_place;
use zms_integration_tests::{
    child::run, deployment::Deployment, guarantees::Check, multiprocess::ProcessWorkload,
};

const INSTALL: &str = r#"
    (cd "$dist" && sha256sum --check --quiet SHA256SUMS)
    tar -xzf "$dist"/zmsctl-*-aarch64.tar.gz
    "$ZMS_PYTHON" -m pip install --quiet --no-index --find-links "$dist" --target . \
        --platform manylinux_2_28_aarch64 --only-binary :all: zms-sdk
    export GOPROXY=file://$dist/go GONOSUMDB=zms.invalid GOMODCACHE=$PWD/modules GOFLAGS=-modcacherw
    go mod init service && go get zms.invalid/zms-go
    GOARCH=arm64 CGO_ENABLED=1 CC=aarch64-linux-gnu-gcc go build -o service"#;

fn target() -> &'static Path {
    Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap()
}

fn install(directory: &Path) {
    let go = include_str!("bindings/service.go").replace("\t\"zms\"\n", "\t\"zms.invalid/zms-go\"\n");
    fs::write(directory.join("main.go"), go).unwrap();
    fs::write(directory.join("service.py"), include_str!("bindings/service.py")).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-ec", INSTALL]).current_dir(directory).env("dist", target().join("dist"));
    assert!(shell.env_remove("CGO_LDFLAGS").status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn zmsctl_migrates_a_topic_under_go_and_python_services() {
    let directory = tempfile::tempdir().unwrap();
    block_in_place(|| install(directory.path()));
    let deployment = Deployment::shared().await;
    let workload = ProcessWorkload::new(Path::new(env!("CARGO_BIN_EXE_migrations")), &deployment, 8, 1).await;
    let topic = workload.topic().as_str();
    let group = workload.groups()[0].as_str();
    let root = target().join("debian-aarch64");
    let emulate = |words: &[&str]| {
        let mut command = Command::new("qemu-aarch64-static");
        command.arg("-L").arg(&root).args(words).current_dir(&directory);
        command.env("ZMS_ZK", deployment.connect_string()).env("ZMS_STATE_DIR", directory.path());
        command
    };
    let launch = async |program: &[&str], role: &str, name: &str| {
        let group = (role == "consume").then_some(group);
        let command = |journal: PathBuf| {
            let mut command = emulate(program);
            command.args([role, group.unwrap_or(topic), name]).arg(journal);
            command
        };
        workload.launch(name, group.map(str::to_owned), command).await
    };
    let interpreter = target().join("conda/aarch64/python3/bin/python3");
    let python = [interpreter.to_str().unwrap(), "-u", "service.py"];
    let go = ["./service"];
    let members =
        [launch(&go, "consume", "go-member").await, launch(&python, "consume", "python-member").await];
    let producers = [launch(&go, "produce", "go").await, launch(&python, "produce", "python").await];

    workload.until_handled(500, "a").await;
    block_in_place(|| run(&mut emulate(&["bin/zmsctl", "topic", "migrate", topic, "--to", "b"]))).expect(0);
    workload.until_handled(500, "b").await;

    for producer in producers {
        producer.finish().await;
    }
    workload.until_all_handled().await;
    // A member fails unless it has handled messages on both clusters.
    for member in members {
        member.finish().await;
    }
    let report = workload.check(Check::CLEAN_BY_KEY);
    println!("{report}");
    report.groups.values().for_each(|group| group.verdict.clone().unwrap());
    assert!(["go", "python"].iter().all(|producer| report.acknowledged_to(producer, "b") > 0));
    assert_eq!(report.failed.count + report.unknown.count, 0);
}
