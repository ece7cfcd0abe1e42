//! The preflight check `history`.

use zms_integration_tests::{cli::Operator, deployment::Deployment, services::Shared};

use super::{COMPACT, HistorySteps as _, assert_fails_with, deployment, deployment_between};

#[test]
fn every_plan_counts_the_history_and_a_compacted_topic_needs_a_decision() {
    let plan = |fixture: &Deployment, options: &str, code, text: &str| {
        let ended = fixture.start(&format!("--plan {options}")).wait().expect(code);
        assert!(ended.stdout.contains(text), "{text}: {ended:?}");
    };
    let (ordinary, compacted) = (deployment(&[]), deployment(&[COMPACT]));
    plan(&compacted, "--verbose", 0, "no history stays behind");
    ordinary.fill();
    compacted.fill();
    plan(&ordinary, "", 0, "up to 1000 records will stay on a");
    plan(&compacted, "", 5, "add --copy-history");
    compacted.start("").wait().expect(5);
    plan(&compacted, "--accept-history-loss", 0, "up to 1000 records will stay on a");
    plan(&compacted, "--copy-history --verbose", 0, "up to 1000 records will be copied");
    plan(&compacted, "--copy-history --mode fast", 5, "use --mode ordered");
    ordinary.target().create_topic(&ordinary.topic, 3).unwrap();
    plan(&ordinary, "--copy-history", 5, "2 partitions on a and 3 on b");
    ordinary.copy("--copy-rate 0").wait().expect(2);
    ordinary.start("--copy-rate 1MiB").wait().expect(2);
}

#[test]
fn a_java_producer_blocks_the_copy_by_name() {
    let fixture = deployment(&[]);
    fixture.register("/zms/topic/$T/java", "");
    let refused = fixture.copy("--legacy").wait();
    assert_fails_with(&refused, "producer java is a Java client");
    fixture.start("--legacy --plan").wait().expect(0);
}

#[test]
fn broker_timestamps_are_preserved_by_a_target_with_create_time() {
    let fixture = deployment(&[("message.timestamp.type", "LogAppendTime")]);
    fixture.fill();
    assert_fails_with(&fixture.copy("").wait(), "message.timestamp.type=CreateTime");
    fixture
        .target()
        .create_topic_with(&fixture.topic, 2, &[("message.timestamp.type", "CreateTime")])
        .unwrap();
    fixture.copy("").wait().expect(0);
    fixture.assert_copied(1000);
}

#[test]
fn each_missing_right_on_the_target_is_named() {
    let (operator, user, target) = (Operator::new(), Shared::unique_user(), Shared::authorized());
    operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    operator.add_cluster_as(&user, "b", target);
    let fixture = deployment_between(operator, Shared::get().a(), target, &[]);
    let topic = &fixture.topic;
    fixture.fill();
    target.create_topic(topic, 2).unwrap();
    target.acls().add(&format!("allow {user} DescribeConfigs topic {topic}"));
    let rights = [
        (format!("Write transactional_id zms-copy-{topic}"), "Write on transactional id"),
        (format!("Read group zms-copy-{topic}"), "Read on group"),
        (format!("Read topic {topic}"), "Read"),
        (format!("Write topic {topic}"), "Write"),
    ]
    .map(|(acl, text)| (format!("allow {user} {acl}"), text));
    for (acl, _) in &rights {
        target.acls().add(acl);
    }
    for (acl, text) in &rights {
        target.acls().remove(acl);
        assert_fails_with(&fixture.copy("--plan").wait(), text);
        target.acls().add(acl);
    }
    let running = fixture.copy(super::SLOW);
    fixture.await_copied(1);
    target.acls().remove(&rights[3].0);
    assert_fails_with(&running.wait(), "also Write");
    target.acls().add(&rights[3].0);
    fixture.resume(super::FAST).wait().expect(0);
    fixture.assert_copied(1000);
}
