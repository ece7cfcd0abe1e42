//! Java groups that return to the source, and switches by ZMS's console.

use super::*;

const JAVA_CONSUMER: &str = "/zms/consumergroup/billing/10.0.0.1||DEFAULT_CONSUMER||1.0.0||t||2";
const JAVA_MEMBER: &str = "billing--10.0.0.1--7 at /10.0.0.1";

/// Longer than all waits of a migration.
const ALL_WAITS: Duration = Duration::from_secs(120);

impl Deployment {
    async fn assert_group_ends_up_on(&self, name: &str) {
        tokio::time::sleep(ALL_WAITS).await;
        self.assert_group_is_on(name).await;
    }

    async fn assert_group_is_on(&self, name: &str) {
        assert_eq!(self.admin().group(&group("billing")).await.unwrap().cluster, cluster(name));
    }

    async fn assert_group_waits_for_topic(&self, overrides: SafetyOverrides) {
        self.switch_in_console("a").await;
        let _run = self.resume(overrides);
        self.assert_group_ends_up_on("a").await;
        self.switch_in_console("b").await;
        self.assert_group_ends_up_on("b").await;
    }

    fn set_source_down(&self, is_down: bool) {
        self.change("a", |topic| topic.is_down = is_down);
    }

    /// Starts a forced migration, and lets the Java group join the target while its backlog is on the dead source.
    async fn force_java_group(&self) -> MigrationHandle {
        self.register_java_consumer().await;
        self.force_group(&self.migrator(), "java").await
    }

    async fn register_java_consumer(&self) {
        self.registry.register(JAVA_CONSUMER, bytes::Bytes::new()).await.unwrap();
    }

    async fn force_group(&self, migrator: &Migrator, member: &str) -> MigrationHandle {
        self.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
        self.set_source_down(true);
        let run = migrator.start(&topic("orders"), to_b().mode(Mode::Forced).accept_legacy());
        self.assert_group_ends_up_on("b").await;
        self.join_billing("b", member);
        run
    }
}

#[tokio::test(start_paused = true)]
async fn a_returned_group_leaves_a_source_that_fails_again() {
    let deployment = Deployment::new().await;
    let _run = deployment.force_java_group().await;
    for (is_down, expected) in [(false, "a"), (true, "b"), (false, "a")] {
        deployment.set_source_down(is_down);
        deployment.assert_group_ends_up_on(expected).await;
    }
    deployment.billing_catches_up();
    deployment.assert_group_ends_up_on("b").await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_has_lost_its_registrations_still_returns() {
    let deployment = Deployment::new().await;
    let _run = deployment.force_java_group().await;
    deployment.registry.unregister(JAVA_CONSUMER).await.unwrap();
    deployment.set_source_down(false);
    deployment.assert_group_ends_up_on("a").await;
}

#[tokio::test(start_paused = true)]
async fn a_group_stays_on_the_source_while_the_console_points_its_topic_there() {
    let deployment = Deployment::new().await;
    let _run = deployment.force_java_group().await;
    deployment.set_source_down(false);
    deployment.assert_group_ends_up_on("a").await;
    deployment.switch_in_console("a").await;
    deployment.billing_catches_up();
    deployment.assert_group_ends_up_on("a").await;
    deployment.switch_in_console("b").await;
    deployment.assert_group_ends_up_on("b").await;
}

#[tokio::test(start_paused = true)]
async fn short_outages_of_the_source_do_not_reverse_a_return() {
    let deployment = Deployment::new().await;
    let _run = deployment.force_java_group().await;
    for _ in 0..3 {
        deployment.set_source_down(false);
        deployment.assert_group_ends_up_on("a").await;
        deployment.set_source_down(true);
        tokio::time::sleep(Duration::from_secs(20)).await;
        deployment.assert_group_is_on("a").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_that_was_never_registered_returns_only_with_a_zms_consumer() {
    for (member, expected) in
        [(JAVA_MEMBER, "a"), ("consumer-billing-1 at /10.0.0.1", "b"), ("billing--eu--1 at /10.0.0.1", "b")]
    {
        let deployment = Deployment::new().await;
        let _run = deployment.force_group(&deployment.migrator(), member).await;
        deployment.set_source_down(false);
        deployment.assert_group_ends_up_on(expected).await;
        deployment.billing_catches_up();
        deployment.assert_group_ends_up_on("b").await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_partition_neither_prevents_a_return_nor_keeps_the_group_on_the_source() {
    let deployment = Deployment::new().await;
    deployment.brokers.add(&cluster("a"), &topic("orders"), &[10, 10]);
    deployment.register_java_consumer().await;
    let migrator = deployment.failing(FailureKind::Unreachable, |request, _| {
        matches!(request, Request::Query(BrokerQuery::Remainder { partition: 1, .. }))
    });
    let run = deployment.force_group(&migrator, JAVA_MEMBER).await;
    deployment.set_source_down(false);
    deployment.assert_group_ends_up_on("a").await;

    // The group advances until only a transaction marker is left.
    for offset in 1..10 {
        deployment.commit("a", &[10, offset]);
        tokio::time::sleep(Duration::from_secs(20)).await;
        deployment.assert_group_is_on("a").await;
    }
    deployment.assert_group_ends_up_on("b").await;
    assert_eq!(run.stop().await.unwrap().phase, Phase::Closing);
}

#[tokio::test(start_paused = true)]
async fn a_group_returns_once_the_missing_read_right_is_granted() {
    let deployment = Deployment::new().await;
    deployment.register_java_consumer().await;
    let run = deployment.force_group(&deployment.without_read(), JAVA_MEMBER).await;
    deployment.set_source_down(false);
    let error = run.end().await.unwrap_err().to_string();
    assert!(error.contains("needs Read on topic orders"), "{error}");
    deployment.assert_group_is_on("b").await;

    let _run = deployment.resume(SafetyOverrides::default());
    deployment.assert_group_ends_up_on("a").await;
}

#[tokio::test(start_paused = true)]
async fn accepting_stragglers_does_not_separate_a_returned_group_from_its_topic() {
    let deployment = Deployment::new().await;
    let run = deployment.force_java_group().await;
    deployment.set_source_down(false);
    deployment.assert_group_ends_up_on("a").await;
    run.stop().await.unwrap();
    deployment.assert_group_waits_for_topic(accept_stragglers()).await;
}

#[tokio::test(start_paused = true)]
async fn no_override_separates_a_draining_group_from_its_topic() {
    for overrides in [
        SafetyOverrides { source_is_dead: true, ..SafetyOverrides::default() },
        accept_stragglers(),
        skip_billing(),
    ] {
        let deployment = Deployment::new().await;
        deployment.register_java_consumer().await;
        let run = deployment.start(to_b().accept_legacy());
        tokio::time::sleep(ALL_WAITS).await;
        assert_eq!(run.stop().await.unwrap().phase, Phase::Drain);
        deployment.billing_catches_up();
        deployment.assert_group_waits_for_topic(overrides).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_unobserved_switch_to_the_target_and_back_aborts_the_migration() {
    let deployment = Deployment::caught_up().await;
    deployment.interrupt_in_prepare(to_b(), ALL_WAITS).await;

    deployment.switch_in_console("b").await;
    deployment.switch_in_console("a").await;

    let report = deployment.resume(SafetyOverrides::default()).end().await.unwrap();
    assert!(matches!(report.ending, MigrationOutcome::Aborted(Some(_))), "{report}");
}
