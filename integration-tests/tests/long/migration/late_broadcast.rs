//! A broadcast instance that starts after its group has switched to the target.

use std::time::Duration;

use zms_integration_tests::{deployment::Deployment, recorder::Recorder, wait::eventually_async};
use zms_sdk::{
    ClusterName, Message,
    admin::{Format, GroupMeta},
    migration::{MigrationOptions, Phase, SafetyOverrides},
};
use zms_sdk_operator::{
    admin::ConsumeFrom,
    migration::{CoordinatorConfig, Migrator},
};

const KEYS: usize = 300;

#[tokio::test(flavor = "multi_thread")]
async fn it_gets_the_newest_value_of_each_key_last() {
    Box::pin(start_in_closing(false)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_finishes_the_source_if_the_migration_ends_without_it() {
    Box::pin(start_in_closing(true)).await;
}

async fn start_in_closing(ends_early: bool) {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("cache", 2).await;
    let group = topic.as_str().parse().unwrap();
    let broadcast = |meta: &mut GroupMeta| {
        meta.broadcast = true;
        meta.consume_from = ConsumeFrom::Earliest;
    };
    deployment.admin().add_group(&group, Format::Json, &topic, broadcast).await.unwrap();
    let zms = deployment.open("first").await;
    let producer = zms.producer(topic.as_str()).await.unwrap();
    let write = async |value: &'static str| {
        let messages = (0..KEYS).map(|key| Message::new(value).key(key.to_string())).collect();
        assert!(producer.send_batch(messages).await.iter().all(Result::is_ok));
    };
    write("old").await;
    let first = Recorder::new();
    let _first = first.join(zms.subscribe(topic.as_str())).await;

    // The migration stays in `closing` for this long.
    let config = CoordinatorConfig {
        linger: Duration::from_secs(120),
        lag: Duration::from_secs(1),
        ..CoordinatorConfig::default()
    };
    let options = MigrationOptions::to(ClusterName::new("b").unwrap()).copy_history();
    let migrator = Migrator::with(deployment.registry().clone(), config);
    let _migration = migrator.start(&topic, options);
    let is_closing = async || {
        deployment.admin().migration(&topic).await.unwrap().is_some_and(|it| it.phase == Phase::Closing)
    };
    eventually_async("the migration is closing", is_closing).await;
    write("new").await;

    let late = Recorder::new();
    let other = deployment.open("late").await;
    let _late = late.attach(other.subscribe(topic.as_str()).rate_limit(50, 1)).await;
    if ends_early {
        late.at_least(1).await;
        let overrides = SafetyOverrides { accept_stragglers: true, ..SafetyOverrides::default() };
        let _finish = migrator.resume(&topic, overrides);
        eventually_async("the migration has ended", async || !is_closing().await).await;
        assert!(late.count() < KEYS, "the instance has finished the source too early for this test");
    }
    let handled = late.at_least(2 * KEYS).await;
    let values: Vec<_> = handled.iter().filter_map(|delivery| delivery.payload()).collect();
    assert!(values[..KEYS].iter().all(|value| value == b"old"), "a new value has overtaken an old one");
    assert!(values[KEYS..].iter().all(|value| value == b"new"), "an old value was delivered again");
}
