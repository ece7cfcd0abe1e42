//! The library moves a topic with the retry and dead-letter topics of its groups.

use futures_util::future::join_all;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{eventually_async, within},
};
use zms_sdk::{
    Outcome, Subscription, Zms,
    admin::Safety,
    migration::{MigrationOptions, MigrationOutcome, Phase, SafetyOverrides, TopicState},
    testing::Sandbox,
};
use zms_sdk_operator::{admin::GrayRelease, migration::DrainOptions};

use super::{deployment, has_confirmed_retries, subscribe};

const TOPICS: [&str; 3] = ["orders", "retry.billing", "dlq.billing"];

/// The group's entry names the two other topics.
async fn running() -> (Sandbox, Zms, Subscription) {
    let running = running_without_links().await;
    let billing = "billing".parse().unwrap();
    let link = running.0.admin().set_group(&billing, Safety::Forced, |meta| {
        (meta.retry_topic, meta.dead_letter_topic) = (TOPICS[1].parse().ok(), TOPICS[2].parse().ok());
    });
    link.await.unwrap();
    running
}

/// Only the running member names the two other topics.
async fn running_without_links() -> (Sandbox, Zms, Subscription) {
    let (sandbox, zms) = deployment(18).await;
    let billing = subscribe(&zms, &Recorder::new(), |_, _| Outcome::Done).await;
    eventually_async("the member has registered", async || has_confirmed_retries(&sandbox).await).await;
    (sandbox, zms, billing)
}

fn to_b() -> MigrationOptions {
    MigrationOptions::to("b".parse().unwrap())
}

async fn clusters(sandbox: &Sandbox) -> Vec<String> {
    let cluster =
        async |topic: &str| sandbox.admin().topic(&topic.parse().unwrap()).await.unwrap().cluster.to_string();
    join_all(TOPICS.map(&cluster)).await
}

/// A gray release blocks a migration.
async fn block(sandbox: &Sandbox, topic: &str) {
    let gate = GrayRelease { addresses: vec!["10.0.0.1".to_owned()], cluster: "b".parse().unwrap() };
    let topic = topic.parse().unwrap();
    sandbox.admin().set_topic(&topic, Safety::Forced, |meta| meta.gate = Some(gate.clone())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn they_follow_and_a_program_can_still_move_them_one_by_one() {
    let (sandbox, _zms, _billing) = running().await;
    for topic in TOPICS {
        assert!(sandbox.migrator().preflight(&topic.parse().unwrap(), &to_b()).await.unwrap().can_begin());
        let report = within("the migration ends", sandbox.migrate(topic, "b")).await.unwrap();
        assert_eq!(report.ending, MigrationOutcome::Moved("b".parse().unwrap()));
        assert_eq!(clusters(&sandbox).await, ["b"; 3]);
    }
    sandbox.migrate("orders", "b").await.unwrap_err();

    for report in within("all end", join_all(TOPICS.map(|topic| sandbox.migrate(topic, "a")))).await {
        assert_eq!(report.unwrap().ending, MigrationOutcome::Moved("a".parse().unwrap()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn they_follow_a_resumed_migration() {
    let (sandbox, _zms, _billing) = running().await;
    let orders = "orders".parse().unwrap();
    let registry = sandbox.admin().inner().registry();
    let silent = "/zms/topic/orders/silent";
    registry.register(silent, r#"{"proto":5,"role":"producer"}"#.into()).await.unwrap();
    let mut run = sandbox.migrator().start(&orders, to_b());
    while within("progress", run.changed()).await.unwrap().phase != Phase::Prepare {}
    run.stop().await.unwrap();
    assert_eq!(sandbox.migrator().running().await.unwrap().len(), 1);

    registry.unregister(silent).await.unwrap();
    within("it ends", sandbox.migrator().resume(&orders, SafetyOverrides::default()).end()).await.unwrap();
    assert_eq!(clusters(&sandbox).await, ["b"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn those_that_no_entry_names_stay_with_a_warning() {
    let (sandbox, _zms, _billing) = running_without_links().await;
    let orders = "orders".parse().unwrap();
    let plan = sandbox.migrator().inner().plan(&orders, &to_b()).await.unwrap();
    let mut run = sandbox.migrator().start(&orders, to_b());
    while within("progress", run.changed()).await.is_some() {}
    for warnings in [plan.warnings, run.progress().warnings] {
        for topic in &TOPICS[1..] {
            assert!(format!("{warnings:?}").contains(&format!("{topic} stays on a")), "{warnings:?}");
        }
    }
    run.end().await.unwrap();
    assert_eq!(clusters(&sandbox).await, ["b", "a", "a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_fails_its_checks_blocks_every_kind_of_start() {
    let (sandbox, _zms, _billing) = running().await;
    block(&sandbox, "dlq.billing").await;
    let plan = sandbox.migrator().inner().plan(&"orders".parse().unwrap(), &to_b()).await.unwrap();
    assert!(format!("{:?}", plan.refusals).contains("dlq.billing cannot follow"), "{plan:?}");
    let error = within("the start ends", sandbox.migrate("orders", "b")).await.unwrap_err();
    assert!(error.to_string().contains("dlq.billing cannot follow"), "{error}");
    let error = within("the start ends", sandbox.migrate_together(&["orders"], "b")).await.unwrap_err();
    assert!(error.to_string().contains("dlq.billing must migrate with it"), "{error}");

    let source = "a".parse().unwrap();
    let plans = sandbox.migrator().inner().preflight_drain(&source, &to_b()).await.unwrap();
    assert_eq!(plans.iter().filter(|(plan, _)| !plan.survey.refusals.is_empty()).count(), 3);
    let drain = sandbox.migrator().inner().drain_cluster(&source, DrainOptions::new(to_b()));
    let ended = within("the drain ends", drain.end()).await.unwrap();
    assert!(ended.topics.iter().all(|it| matches!(it.state, TopicState::Failed(_))), "{ended:?}");
    assert_eq!(clusters(&sandbox).await, ["a"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_leaves_them_beside_a_blocked_parent_as_its_plan_says() {
    let (sandbox, _zms, _billing) = running().await;
    block(&sandbox, "orders").await;
    let source = "a".parse().unwrap();
    let plans = sandbox.migrator().inner().preflight_drain(&source, &to_b()).await.unwrap();
    assert_eq!(plans.iter().filter(|(plan, _)| !plan.survey.refusals.is_empty()).count(), 3);
    let drain = sandbox.migrator().inner().drain_cluster(&source, DrainOptions::new(to_b()));
    let ended = within("the drain ends", drain.end()).await.unwrap();
    assert!(ended.topics.iter().all(|it| matches!(it.state, TopicState::Failed(_))), "{ended:?}");
    assert_eq!(clusters(&sandbox).await, ["a"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_with_one_slot_moves_topics_that_are_each_others_dead_letter_topics() {
    let (sandbox, _zms, _billing) = running().await;
    sandbox.group("repair", "dlq.billing").await.unwrap();
    let repair = "repair".parse().unwrap();
    let link = sandbox
        .admin()
        .set_group(&repair, Safety::Forced, |meta| meta.dead_letter_topic = "orders".parse().ok());
    link.await.unwrap();
    let drain = sandbox
        .migrator()
        .inner()
        .drain_cluster(&"a".parse().unwrap(), DrainOptions::new(to_b()).concurrency(1));
    within("the drain ends", drain.end()).await.unwrap();
    assert_eq!(clusters(&sandbox).await, ["b"; 3]);
}
