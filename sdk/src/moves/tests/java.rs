//! Java groups that return to the source, and switches by ZMS's console.

use std::time::Duration;

use super::*;
use crate::registry::port::Registry;

const JAVA_CONSUMER: &str = "/zms/consumergroup/billing/10.0.0.1||DEFAULT_CONSUMER||1.0.0||t||2";

/// Advances the paused clock past all waits of a migration.
async fn pass_all_waits() {
    tokio::time::sleep(Duration::from_secs(120)).await;
}

impl Estate {
    async fn switch_in_console(&self, target: &str) {
        let path = "/zms/topic/orders";
        let version = self.registry.read(path).await.unwrap().unwrap().version;
        self.registry.set(path, format!("clusterName={target}").into(), version).await.unwrap();
    }

    async fn assert_group_ends_up_on(&self, name: &str) {
        pass_all_waits().await;
        assert_eq!(self.admin().group(&group("billing")).await.unwrap().cluster, cluster(name));
    }

    fn set_source_down(&self, is_down: bool) {
        self.brokers.change(&cluster("a"), &topic("orders"), |topic| topic.is_down = is_down);
    }

    /// Starts a forced migration, and lets the Java group join the target while its backlog is on the dead source.
    async fn force_java_group(&self) -> Run {
        self.brokers.add(&cluster("b"), &topic("orders"), &[0, 0]);
        self.registry.register(JAVA_CONSUMER, bytes::Bytes::new()).await.unwrap();
        self.set_source_down(true);
        let run = self.moves().start(&topic("orders"), to_b().mode(Mode::Forced).accept_legacy());
        self.assert_group_ends_up_on("b").await;
        self.brokers.change(&cluster("b"), &topic("orders"), |topic| {
            topic.members.insert((group("billing"), "java".to_owned()));
        });
        run
    }
}

#[tokio::test(start_paused = true)]
async fn a_returned_group_leaves_a_source_that_fails_again() {
    let estate = Estate::new().await;
    let _run = estate.force_java_group().await;
    for (is_down, expected) in [(false, "a"), (true, "b"), (false, "a")] {
        estate.set_source_down(is_down);
        estate.assert_group_ends_up_on(expected).await;
    }
    estate.billing_handles_all();
    estate.assert_group_ends_up_on("b").await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_has_lost_its_registrations_still_returns() {
    let estate = Estate::new().await;
    let _run = estate.force_java_group().await;
    estate.registry.unregister(JAVA_CONSUMER).await.unwrap();
    estate.set_source_down(false);
    estate.assert_group_ends_up_on("a").await;
}

#[tokio::test(start_paused = true)]
async fn a_group_stays_on_the_source_while_the_console_points_its_topic_there() {
    let estate = Estate::new().await;
    let _run = estate.force_java_group().await;
    estate.set_source_down(false);
    estate.assert_group_ends_up_on("a").await;
    estate.switch_in_console("a").await;
    estate.billing_handles_all();
    estate.assert_group_ends_up_on("a").await;
    estate.switch_in_console("b").await;
    estate.assert_group_ends_up_on("b").await;
}

#[tokio::test(start_paused = true)]
async fn an_unobserved_switch_to_the_target_and_back_aborts_the_migration() {
    let estate = Estate::new().await;
    estate.billing_handles_all();
    let unready = "/zms/topic/orders/unready";
    estate.registry.register(unready, r#"{"proto":1,"role":"producer"}"#.into()).await.unwrap();
    let run = estate.moves().start(&topic("orders"), to_b());
    pass_all_waits().await;
    assert_eq!(run.stop().await.unwrap().phase, Phase::Prepare);

    estate.switch_in_console("b").await;
    estate.switch_in_console("a").await;
    estate.registry.unregister(unready).await.unwrap();
    let report = estate.moves().resume(&topic("orders"), Permits::default()).end().await.unwrap();
    assert!(matches!(report.ending, Ending::Aborted(Some(_))), "{report}");
}
