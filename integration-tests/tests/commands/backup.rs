//! `zmsctl export` and `zmsctl apply` with real brokers and migrations, following `docs/managing-topics.md`.

use std::{fs, path::PathBuf};

use zms_integration_tests::{
    child,
    cli::{Exited, Operator, assert_contains},
    deployment::Deployment,
    documents::{project, scripts},
    services::Shared,
    wait::await_that,
};

const MANUAL: &str = "docs/managing-topics.md";

/// Steps that export and apply files.
trait BackupSteps {
    fn apply(&self, file: &str, flags: &[&str]) -> Exited;
    /// The same topic and clusters with an empty registry.
    fn after_losing_the_registry(&self) -> Self;
    fn directory(&self) -> PathBuf;
    /// Runs the manual's script that contains `words`.
    fn follow_manual(&self, words: &str) -> Exited;
}

impl BackupSteps for Deployment {
    fn apply(&self, file: &str, flags: &[&str]) -> Exited {
        self.operator.feed(&[&["apply", "-"], flags].concat(), &self.expand(file))
    }

    fn after_losing_the_registry(&self) -> Self {
        let mut fixture = Self::between(Operator::new(), self.source(), self.target());
        fixture.topic.clone_from(&self.topic);
        fixture
    }

    fn directory(&self) -> PathBuf {
        let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("backup-{}", self.topic));
        fs::create_dir_all(&directory).unwrap();
        directory
    }

    fn follow_manual(&self, words: &str) -> Exited {
        let mut scripts = [MANUAL, "docs/restoring.md"].into_iter().flat_map(scripts);
        let script = scripts.find(|script| script.contains(words)).expect(words);
        child::run(self.operator.shell(&script).current_dir(self.directory()))
    }
}

#[test]
fn a_backup_restores_a_migrated_topic_and_a_stale_one_is_refused() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "--config max.message.bytes=50000");
    fixture.done("group add $T --topic $T");
    let stale = fixture.done("export");
    fixture.migrate("").expect(0);
    fixture.follow_manual("zmsctl export >").expect(0);
    assert_contains(&fixture.apply(&stale, &[]).expect(5).stdout, "is on cluster b, but the file says a");
    assert_contains(
        &fixture.done("cluster import a --match $T"),
        "the source of a migration; the topic is on b",
    );

    let lost = fixture.after_losing_the_registry();
    for flags in [&["--plan"][..], &[]] {
        assert_contains(&lost.apply(&stale, flags).expect(5).stdout, "is closed on cluster a");
    }
    assert_contains(&lost.done("cluster import a --match $T"), "closed by a write fence");
    assert_eq!((lost.node("/zms/topic/$T"), lost.node("/zms/consumergroup/$T")), (None, None));
    assert_contains(&lost.run("topic add $T --cluster a").expect(0).stderr, "has a write fence on cluster a");

    let restored = fixture.after_losing_the_registry();
    restored.follow_manual("zmsctl apply registry.toml").expect(0);
    assert_eq!(restored.status()["phase"], "idle");
    restored.produce("after the restore\n");
    assert_contains(&restored.done("consume $T --max 1"), "after the restore");
    restored.done("topic reopen $T --cluster a");
    await_that("the source has its own settings", || {
        fixture.overrides(fixture.source()) == ["max.message.bytes=50000"]
    });

    // Without a fence, only the topic's presence on both clusters hints at the migration.
    let lost = fixture.after_losing_the_registry();
    assert_contains(&lost.apply(&stale, &["--plan"]).expect(0).stdout, "also exists on cluster b");
    let current = fixture.done("export");
    assert_contains(&lost.apply(&current, &["--plan"]).expect(0).stdout, "also exists on cluster a");
    fixture.source().delete_topic(&fixture.topic).unwrap();
    assert_contains(&lost.apply(&stale, &[]).expect(5).stdout, "exists on cluster b but not on a");

    // The topic was migrated back after the export, and deleted on b.
    fixture.done("topic create $T --cluster a --partitions 1");
    fixture.target().delete_topic(&fixture.topic).unwrap();
    assert_contains(&lost.apply(&current, &[]).expect(5).stdout, "exists on cluster a but not on b");
    fs::remove_dir_all(fixture.directory()).unwrap();
}

#[test]
fn a_request_creates_its_topic_once_and_reports_what_it_cannot_change() {
    let manual = fs::read_to_string(project().join(MANUAL)).unwrap();
    let request = manual.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    let request = request.replace("invoices", "$T");
    for cluster in [Shared::get().a(), Shared::oldest()] {
        let fixture = Deployment::empty();
        fixture.done(&format!("cluster add a --bootstrap {}", cluster.direct_bootstrap()));
        for (bad, words) in [
            (request.replace("retention.ms", "retention.sec"), "-:4: topic $T: cluster a rejects"),
            (
                request.replace("partitions = 12", "partitions = 12\nreplication = 9"),
                "-:4: topic $T: cluster a rejects",
            ),
        ] {
            assert_contains(&fixture.apply(&bad, &[]).expect(21).stdout, &fixture.expand(words));
        }
        assert_contains(&fixture.apply(&request, &["--plan"]).expect(0).stdout, "+ partitions = 12");
        assert!(fixture.replicas(cluster).is_empty() && fixture.node("/zms/topic/$T").is_none());

        fs::write(fixture.directory().join("requests.toml"), fixture.expand(&request)).unwrap();
        assert_contains(&fixture.follow_manual("zmsctl apply requests.toml").expect(0).stdout, "2 added");
        fs::remove_dir_all(fixture.directory()).unwrap();
        assert_eq!(fixture.replicas(cluster), [1; 12]);
        assert_eq!(fixture.overrides(cluster), ["retention.ms=604800000"]);
        assert_contains(&fixture.node("/zms/consumergroup/invoicing").unwrap(), &fixture.topic);
        let again = fixture.apply(&request, &["-o", "json"]).expect(0).json();
        assert_eq!((&again["entries"], &again["unchanged"]), (&serde_json::json!([]), &2.into()));

        let changed = request.replace("partitions = 12", "partitions = 24").replace("604800000", "1000");
        let refused = fixture.apply(&changed, &[]).expect(5);
        assert_contains(&refused.stdout, "12 partitions, not 24");
        assert_eq!(fixture.overrides(cluster), ["retention.ms=604800000"]);
        fixture.paste(&refused.stdout).expect(0);
        await_that("the topic has grown", || fixture.replicas(cluster).len() == 24);
        fixture.apply(&request.replace("partitions = 12", "partitions = 24"), &[]).expect(0);

        let restored = Deployment::empty();
        restored.apply(&fixture.done("export"), &[]).expect(0);
        let record = fixture.expand("/zms/migration/$T");
        assert_contains(&restored.node(&record).unwrap(), "barriers");
        assert_eq!(restored.node(&record), fixture.node(&record));
    }
}

#[test]
fn topics_of_a_silent_cluster_are_restored_only_on_request() {
    let (fixture, silent) = (Deployment::empty(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let file =
        format!("[clusters.a]\nbootstrap = '{}'\n[topics.t]\ncluster = 'a'", silent.local_addr().unwrap());
    assert_contains(&fixture.apply(&file, &["--wait", "3s"]).expect(8).stdout, "--no-broker-checks");
    assert_eq!(fixture.node("/zms/topic/t"), None);
    assert_contains(&fixture.apply(&file, &["--no-broker-checks"]).expect(0).stdout, "1 added");
}

#[test]
fn an_empty_registry_is_no_backup() {
    assert_eq!(Operator::new().run_line("export").expect(3).stdout, "");
}

#[test]
fn apply_refuses_endless_input_and_counts_the_entries_of_a_large_file() {
    let operator = Operator::with_clusters();
    assert_contains(
        &operator.paste("zmsctl apply - --plan < /dev/zero").expect(21).stderr,
        "limit of 64 MiB",
    );
    let topics: Vec<_> = (0..300).map(|number| format!("[topics.t{number}]\ncluster = \"a\"\n")).collect();
    let applied = operator.feed(&["apply", "-", "--no-broker-checks"], &topics.concat()).expect(0);
    assert_contains(&applied.stderr, "processed 250 of 300 entries");
}

#[test]
#[ignore = "slow: ./dev test long"]
fn apply_refuses_the_costliest_files_within_a_gibibyte() {
    let numbered = |count, line: fn(usize) -> String| (0..count).map(line).collect::<String>();
    let (operator, file) = (Operator::new(), tempfile::NamedTempFile::new().unwrap());
    for (text, fault) in [
        (format!("schema = 1\n{}", "a,b,1,2\n".repeat(5_000_000)), ":2: "),
        (numbered(100_000, |it| format!("k{it}{}=1\n", ".a".repeat(70))), "too much text"),
        (
            format!("[topics.t.{}]\n{}", "k".repeat(50_000), numbered(50_000, |it| format!("a{it}=1\n"))),
            "too long",
        ),
        (numbered(150_000, |it| format!("[topics.t{it}]\ncluster='a'\n")), "more than 1 GiB"),
        (
            numbered(300, |it| format!("[topics.t{it}]\nextra='{{\"x\":[{}0]}}'\n", "0,".repeat(50_000))),
            "1 GiB",
        ),
        (format!("x = '{}'", "x".repeat(60 << 20)), "too much text"),
    ] {
        fs::write(&file, text).unwrap();
        let script = format!("ulimit -d 1048576; zmsctl apply '{}' --plan", file.path().display());
        assert_contains(&operator.paste(&script).expect(21).stdout, fault);
    }
    let unlimited = operator.run(&["apply", file.path().to_str().unwrap(), "--plan", "--no-limit"]);
    assert_contains(&unlimited.expect(21).stdout, "unknown key x");
}
