//! The files of `./dev dist`, as a user installs them.

use std::{fs, process::Command};

use zms_integration_tests::documents::project;

use crate::{
    host::{Host, dist, output},
    programs::{GO_MODULE, Program, prepare},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const SANDBOX: &str = r#"package main

import (
	"context"
	"fmt"

	"zms"
)

func main() {
	_, err := zms.NewSandbox(context.Background(), "a")
	fmt.Println("error:", err)
}
"#;

#[test]
fn every_file_has_a_checksum() {
    prepare();
    let script = "sha256sum --check --quiet SHA256SUMS
        diff <(cut -c 67- SHA256SUMS | sort) <(find . -type f ! -name SHA256SUMS | cut -c 3- | sort)";
    Host::get().shell(&dist(), script).expect(0);
}

#[test]
fn each_binary_comes_with_the_licences_of_its_libraries() {
    prepare();
    for directory in [
        "~/.local/share/doc/zmsctl".to_owned(),
        "~/billing/.venv/lib/*/site-packages/zms_sdk-*/licenses".to_owned(),
        format!("~/go/pkg/mod/{GO_MODULE}@v{VERSION}"),
    ] {
        let texts = Host::get().shell(&dist(), &format!("cd {directory} && cat LICENSE LICENSE-THIRD-PARTY"));
        let texts = texts.expect(0).stdout;
        for work in
            ["librdkafka/LICENSES.txt", "openssl/LICENSE.txt", "zlib/LICENSE", "zstd/LICENSE", "tokio "]
        {
            assert!(texts.contains(work), "{directory} lacks {work}");
        }
    }
}

#[test]
fn zmsctl_comes_with_completions() {
    prepare();
    let script = "cd ~/.local/share && . bash-completion/completions/zmsctl && complete -p zmsctl
        grep -l migrate zsh/site-functions/_zmsctl fish/vendor_completions.d/zmsctl.fish | wc -l";
    assert!(Host::get().shell(&dist(), script).expect(0).stdout.ends_with("zmsctl\n2\n"));
}

#[test]
fn a_vendored_go_module_builds_and_checks_its_archive() {
    prepare();
    let program = Program::go(SANDBOX);
    let build_and_run = "GOPROXY=off GOMODCACHE=$PWD/empty go build -o service && ./service";
    program.shell("go mod vendor").expect(0);
    assert_eq!(program.shell(build_and_run).expect(0).stdout, "error: <nil>\n");

    program.shell(&format!("sed -i 's/\"{VERSION}\"/\"9.9.9\"/' vendor/{GO_MODULE}/archive.go")).expect(0);
    let refusal = program.shell(build_and_run).expect(2).stderr;
    assert!(refusal.contains(&format!("has version 9.9.9, but libzms.a has {VERSION}")), "{refusal}");
}

#[test]
fn a_go_build_without_cgo_says_that_it_needs_cgo() {
    prepare();
    let refusal = Program::go(SANDBOX).shell("CGO_ENABLED=0 go build").expect(1).stderr;
    let errors: Vec<_> = refusal.lines().filter(|line| !line.starts_with('#')).collect();
    assert!(matches!(errors[..], [error] if error.contains("needs_cgo")), "{refusal}");
}

#[test]
fn the_old_import_path_can_name_the_released_module() {
    prepare();
    let script = format!(
        "sed -i 's|{GO_MODULE}|zms|' main.go
        go mod edit -droprequire={GO_MODULE} -require=zms@v0.0.0 -replace=zms={GO_MODULE}@v{VERSION}
        go run ."
    );
    assert_eq!(Program::go(SANDBOX).shell(&script).expect(0).stdout, "error: <nil>\n");
}

/// The tests' namespace has no network, so the other dependencies come from this machine's downloads.
#[test]
fn the_optional_go_modules_use_the_released_one() {
    prepare();
    let script = format!(
        "export GOPROXY=file://{}/go,file://{} GOSUMDB=off
        go get {GO_MODULE}/zmsotel@v{VERSION} {GO_MODULE}/zmsprom@v{VERSION}
        go list -deps {GO_MODULE}/zmsotel {GO_MODULE}/zmsprom | grep ^zms | sort",
        dist().display(),
        Host::get().go_downloads.display(),
    );
    let packages = Program::go(SANDBOX).shell(&script).expect(0).stdout;
    assert_eq!(packages, format!("{GO_MODULE}\n{GO_MODULE}/zmsotel\n{GO_MODULE}/zmsprom\n"));
}

#[test]
fn the_projects_address_names_the_go_module() {
    prepare();
    let directory = tempfile::tempdir().unwrap();
    let additions = directory.path().join("additions");
    fs::create_dir(&additions).unwrap();
    fs::write(additions.join("LICENSE"), "").unwrap();
    let write_proxy = |address: &str| {
        let mut script = Command::new("python3");
        script.arg(project().join("release/go_proxy.py")).args([address, "1.2.3"]);
        output(script.arg(&additions).arg(directory.path().join("proxy")))
    };
    assert!(write_proxy("git@example.com:Team/zms.git").expect(1).stderr.contains("https://HOST/OWNER/NAME"));
    write_proxy("https://example.com/Team/zms.git").expect(0);
    let script = "go mod init service
        GOPROXY=file://$PWD/proxy GOSUMDB=off go get example.com/Team/zms-go
        go list -m all";
    let modules = Host::get().shell(directory.path(), script).expect(0).stdout;
    assert_eq!(modules, "service\nexample.com/Team/zms-go v1.2.3\n");
}
