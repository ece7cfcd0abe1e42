//! Java producers, which retry a batch without end when it is rejected as too large.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use zms_integration_tests::services::{KafkaVersion, require_services, require_services_and_jdk};

use super::*;

fn java(version: KafkaVersion, source: &str) -> Command {
    let mut java = Command::new("java");
    java.args([
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
        "-cp",
    ])
    .arg(version.class_path().unwrap())
    .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../integration-tests/java").join(source))
    .stdin(Stdio::piped())
    .stdout(Stdio::piped());
    java
}

#[test]
fn the_config_fence_waits_until_a_java_producer_has_followed() {
    if !require_services_and_jdk() {
        return;
    }
    let fixture = Fixture::new(Shared::get().a(), &[]);
    let path =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{}", fixture.topic, std::process::id()));
    let journal = || fs::read_to_string(&path).unwrap_or_default();
    let arguments = ["send", &fixture.operator.registry, &fixture.topic, "java-service"];
    let producer = java(KafkaVersion::V4_1, "ZmsService.java").args(arguments).arg(&path).spawn().unwrap();
    await_that("it sends to a", || journal().contains(" a 0 "));
    assert_contains(&fixture.check("write-fence", "--to b --mode strict"), "RecordTooLargeException");

    assert_eq!(fixture.migrate("--to b --legacy"), "config");
    await_that("it sends to b", || journal().contains(" b 0 "));
    end(producer).expect(0);
    assert!(!journal().contains("RecordTooLarge"));
    fs::remove_file(&path).unwrap();
}

#[test]
fn a_registration_from_before_the_cutover_is_named_with_remedies() {
    if !require_services() {
        return;
    }
    for follows in [true, false] {
        let fixture = Fixture::new(Shared::get().a(), &[]);
        let registration = fixture.register_producer("");
        let migration = fixture.start_migration("--to b --legacy");
        let status = fixture.await_status("has not left cluster a");
        assert_contains(&status, "idle-service");
        kill(migration);
        assert!(fixture.settings().is_empty());
        if follows {
            RUNTIME.block_on(fixture.registry.unregister(&registration)).unwrap();
            fixture.register_producer("");
            assert_eq!(fixture.migrate("--to b"), "config");
        } else {
            assert_contains(&fixture.run_remedy(&status, "migrate finish").stdout, "unfenced");
        }
    }
}

#[test]
fn the_acl_fence_fails_a_java_batch_without_retries() {
    if !require_services_and_jdk() {
        return;
    }
    let fixture = Fixture::permitted(Shared::authorized());
    fixture.migrate("--to b --fence acl");
    let arguments =
        [&fixture.source.bootstrap(), fixture.user.as_ref().unwrap(), KafkaCluster::PASSWORD, &fixture.topic];
    for version in [KafkaVersion::V2_2, KafkaVersion::V4_1] {
        let outcomes =
            end(java(version, "BatchProducer.java").args(arguments).spawn().unwrap()).expect(0).stdout;
        assert_eq!(outcomes.lines().collect::<Vec<_>>(), ["TopicAuthorizationException"; 20]);
    }
}
