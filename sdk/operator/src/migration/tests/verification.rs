//! The verification of a migration with a Java group.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tokio::time::{Instant, sleep};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

struct JavaGroup {
    deployment: Deployment,
    hides_commits: Arc<AtomicBool>,
}

impl JavaGroup {
    async fn new(consumers: u32) -> Self {
        let deployment = Deployment::new().await;
        deployment.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
        let java = Self { deployment, hides_commits: Arc::default() };
        for consumer in 0..consumers {
            java.register(consumer).await;
        }
        java
    }

    /// Runs a migration until the group's entry names the target and consumer 0 has joined there.
    async fn switched(consumers: u32) -> (Self, MigrationHandle) {
        let java = Self::new(consumers).await;
        java.deployment.billing_catches_up();
        let run = java.migrator().start(&topic("orders"), to_b().accept_legacy());
        java.await_group_on("b").await;
        java.set_member(0, true);
        (java, run)
    }

    fn migrator(&self) -> Migrator {
        let hides_commits = Arc::clone(&self.hides_commits);
        let brokers = self.deployment.brokers.failing(FailureKind::Unreachable, move |request, _| {
            matches!(request, Request::Query(BrokerQuery::Committed { .. })) && hides_commits.load(Relaxed)
        });
        self.deployment.migrator_on(Brokers { reports_members: true, ..brokers })
    }

    async fn register(&self, consumer: u32) {
        self.deployment.registry.register(&registration(consumer), bytes::Bytes::new()).await.unwrap();
    }

    async fn unregister(&self, consumer: u32) {
        self.deployment.registry.unregister(&registration(consumer)).await.unwrap();
    }

    fn set_member(&self, consumer: u32, is_member: bool) {
        let member = (group("billing"), format!("billing--10.0.0.1--{consumer}"));
        self.deployment.change("b", |topic| {
            topic.members.remove(&member);
            topic.members.extend(is_member.then_some(member));
        });
    }

    /// Sets the offsets of partition 0 on the target.
    fn set_offsets(&self, committed: i64, end: i64) {
        self.deployment.change("b", |topic| topic.ends[0] = end);
        self.deployment.commit("b", &[committed, 0]);
    }

    async fn await_group_on(&self, name: &str) {
        let admin = self.deployment.admin();
        eventually_async("the group has moved", async || {
            admin.group(&group("billing")).await.unwrap().cluster == cluster(name)
        })
        .await;
    }

    async fn await_verification(&self) {
        let migrator = self.migrator();
        eventually_async("the migration has ended", async || {
            !migrator.history(&topic("orders")).await.unwrap().is_empty()
        })
        .await;
    }

    async fn consumer_status(&self) -> CheckStatus {
        let checks = self.migrator().verify(&topic("orders")).await.unwrap().unwrap();
        checks.iter().find(|check| check.name == "consumers").unwrap().status
    }

    async fn assert_verified_in_one_round(&self, run: MigrationHandle) {
        self.await_verification().await;
        let started = Instant::now();
        assert_eq!(run.end().await.unwrap().followed.len(), 1);
        assert!(started.elapsed() < 6 * SECOND);
    }
}

fn registration(consumer: u32) -> String {
    format!("/zms/consumergroup/billing/10.0.0.1||DEFAULT_CONSUMER||1.0.0||t||{consumer}")
}

async fn assert_unverified(run: MigrationHandle, words: &str) {
    let error = run.end().await.unwrap_err();
    assert!(matches!(error, MigrationError::Unverified { .. }), "{error}");
    assert!(error.to_string().contains(words), "{error}");
}

async fn assert_warns(mut run: MigrationHandle, words: &str) {
    while run.changed().await.is_some() {}
    let warnings = run.progress().warnings;
    assert!(warnings.iter().any(|warning| warning.to_string().contains(words)), "{warnings:?}");
    assert_eq!(run.end().await.unwrap().ending, MigrationOutcome::Moved(cluster("b")));
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_the_console_switches_back_is_unverified() {
    // A second consumer never joins, so the switch follows a failed round instead of overlapping a successful one.
    for consumers in [2, 1] {
        let (java, run) = JavaGroup::switched(consumers).await;
        java.await_verification().await;
        sleep(SECOND).await;
        java.deployment.switch_in_console("a").await;
        assert_unverified(run, "set the entry to cluster b").await;
        assert_eq!(java.migrator().verify(&topic("orders")).await.unwrap(), None);

        java.deployment.switch_in_console("b").await;
        java.set_member(1, true);
        assert_eq!(java.consumer_status().await, CheckStatus::Pass);
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_migration_ends_the_verification_with_a_warning() {
    let java = JavaGroup::new(1).await;
    java.deployment.billing_catches_up();
    let run = java.migrator().verify_timeout(600 * SECOND).start(&topic("orders"), to_b().accept_legacy());
    java.await_verification().await;
    sleep(300 * SECOND).await;
    let _back = java.deployment.start(MigrationOptions::to(cluster("a")).accept_legacy());
    assert_warns(run, "another migration").await;
}

#[tokio::test(start_paused = true)]
async fn unreadable_commits_are_retried_and_never_pass() {
    let (java, run) = JavaGroup::switched(1).await;
    java.assert_verified_in_one_round(run).await;
    java.hides_commits.store(true, Relaxed);
    assert_eq!(java.consumer_status().await, CheckStatus::Block);

    let recover = async {
        sleep(10 * SECOND).await;
        java.hides_commits.store(false, Relaxed);
    };
    assert_eq!(tokio::join!(java.consumer_status(), recover).0, CheckStatus::Pass);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_consumer_is_found_without_its_registration() {
    let (java, run) = JavaGroup::switched(1).await;
    java.unregister(0).await;
    java.set_offsets(0, 5);
    assert_unverified(run, "has committed none").await;
    java.set_offsets(1, 5);
    assert_eq!(java.consumer_status().await, CheckStatus::Pass);
}

#[tokio::test(start_paused = true)]
async fn commits_from_before_a_return_to_the_source_are_no_progress() {
    let java = JavaGroup::new(1).await;
    java.deployment.change("a", |topic| topic.is_down = true);
    let run = java.migrator().start(&topic("orders"), to_b().mode(Mode::Forced).accept_legacy());
    java.await_group_on("b").await;
    java.set_member(0, true);
    java.set_offsets(2, 5);
    java.deployment.change("a", |topic| topic.is_down = false);
    java.await_group_on("a").await;
    java.set_offsets(3, 5);
    java.set_member(0, false);
    sleep(SECOND).await;
    java.deployment.billing_catches_up();
    java.await_group_on("b").await;
    java.set_member(0, true);
    assert_unverified(run, "has committed none").await;
    assert_eq!(java.consumer_status().await, CheckStatus::Block);
    java.set_offsets(4, 5);
    assert_eq!(java.consumer_status().await, CheckStatus::Pass);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_that_restarts_slowly_is_still_verified() {
    for survives in [false, true] {
        let (java, run) = JavaGroup::switched(2).await;
        java.unregister(1).await;
        java.await_verification().await;
        sleep(20 * SECOND).await;
        java.register(2).await;
        java.set_member(2, survives);
        if survives {
            assert_eq!(run.end().await.unwrap().followed.len(), 1);
        } else {
            assert_unverified(run, "not members on b").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_during_the_switch_is_a_warning() {
    let (java, run) = JavaGroup::switched(2).await;
    java.unregister(1).await;
    assert_warns(run, "only 1 of 2 Java consumers").await;
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_before_or_after_the_switch_causes_no_wait() {
    let java = JavaGroup::new(3).await;
    let run = java.migrator().start(&topic("orders"), to_b().accept_legacy());
    eventually_async("the groups drain", async || run.progress().phase == Phase::Drain).await;
    java.unregister(2).await;
    java.deployment.billing_catches_up();
    java.await_group_on("b").await;
    java.set_member(0, true);
    java.set_member(1, true);
    sleep(6 * SECOND).await;
    java.unregister(1).await;
    java.set_member(1, false);
    java.assert_verified_in_one_round(run).await;
}
