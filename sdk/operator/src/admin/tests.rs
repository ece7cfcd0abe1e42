use std::{collections::BTreeMap, fmt::Debug};

use zms_core::metadata::name::{ClusterName, GroupName, TopicName};
use zms_sdk_client::registry::{
    MemoryRegistry,
    port::{Registry, RegistryError},
};

use super::*;

struct Fixture {
    registry: MemoryRegistry,
    admin: Admin,
}

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn group(name: &str) -> GroupName {
    GroupName::new(name).unwrap()
}

fn set(settings: &mut BTreeMap<String, String>, name: &str, value: &str) {
    settings.insert(name.to_owned(), value.to_owned());
}

/// Returns the field that an [`AdminError::Invalid`] names.
#[track_caller]
fn invalid_field(result: Result<impl Debug, AdminError>) -> String {
    match result {
        Err(AdminError::Invalid { field, .. }) => field,
        other => panic!("{other:?}"),
    }
}

/// Clusters a and b, topic `orders` on a, group `billing` bound to it.
async fn fixture(format: Format) -> Fixture {
    let registry = MemoryRegistry::new();
    let admin = Admin::new(registry.shared());
    for name in ["a", "b"] {
        let bootstrap = |meta: &mut ClusterMeta| meta.bootstrap = format!("{name}:9092");
        admin.add_cluster(&cluster(name), format, bootstrap).await.unwrap();
    }
    admin.add_topic(&topic("orders"), format, &cluster("a"), |_| ()).await.unwrap();
    admin.add_group(&group("billing"), format, &topic("orders"), |_| ()).await.unwrap();
    Fixture { registry, admin }
}

impl Fixture {
    async fn text(&self, path: &str) -> String {
        let node = self.registry.read(path).await.unwrap().expect("a node");
        String::from_utf8(node.data.to_vec()).unwrap()
    }

    async fn record(&self, phase: &str) {
        let data = format!(r#"{{"schema":1,"id":"m1","phase":"{phase}","from":"a","to":"b"}}"#);
        let path = "/zms/migration/orders";
        let node = self.registry.read(path).await.unwrap().expect("the fixture created it");
        self.registry.set(path, data.into(), node.version).await.unwrap();
    }
}

#[tokio::test]
async fn a_linked_topic_and_its_reader_cannot_be_taken_away_unless_forced() {
    let admin = Admin::new(MemoryRegistry::new().shared());
    let billing = group("billing");
    let reader = group("retry.billing");
    let a = cluster("a");
    admin.add_cluster(&a, Format::Json, |it| it.bootstrap = "a:9092".to_owned()).await.unwrap();
    for name in ["orders", "retry.billing", "failed"] {
        admin.add_topic(&topic(name), Format::Json, &a, |_| ()).await.unwrap();
    }
    admin.add_group(&reader, Format::Json, &topic("retry.billing"), |_| ()).await.unwrap();
    let link = |it: &mut GroupMeta| {
        it.retry_topic = Some(topic("retry.billing"));
        it.dead_letter_topic = Some(topic("failed"));
    };
    admin.add_group(&billing, Format::Json, &topic("orders"), link).await.unwrap();

    for result in [
        admin.remove_topic(&topic("failed"), Safety::Checked).await,
        admin.remove_group(&reader, Safety::Checked).await,
        admin.set_group(&reader, Safety::Checked, |it| it.broadcast = true).await.map(drop),
        admin.set_group(&reader, Safety::Checked, |it| it.topic = topic("orders")).await.map(drop),
    ] {
        assert!(matches!(result, Err(AdminError::InUse { .. })), "{result:?}");
    }
    let invalid: [fn(&mut GroupMeta); 3] = [
        |it| it.broadcast = true,
        |it| it.topic = topic("failed"),
        |it| it.retry_topic = Some(topic("failed")),
    ];
    for change in invalid {
        let result = admin.set_group(&billing, Safety::Forced, change).await;
        assert!(matches!(result, Err(AdminError::Invalid { .. })), "{result:?}");
    }
    admin.remove_group(&reader, Safety::Forced).await.unwrap();
}

#[tokio::test]
async fn entries_keep_the_format_they_were_created_in() {
    let fixture = fixture(Format::Properties).await;
    let created = "clusterName=a\ntype=topic\ngatedIps=\ngatedCluster=";
    assert_eq!(fixture.text("/zms/topic/orders").await, created);
    let tune = |meta: &mut TopicMeta| set(&mut meta.producer, "linger", "5ms");
    fixture.admin.set_topic(&topic("orders"), Safety::Checked, tune).await.unwrap();
    let edited = format!("{created}\nproducer.linger=5ms\nsdkSettingsSince=0");
    assert_eq!(fixture.text("/zms/topic/orders").await, edited);
    let billing = fixture.admin.group(&group("billing")).await.unwrap();
    assert_eq!((billing.format(), billing.cluster), (Format::Properties, cluster("a")));
}

#[tokio::test]
async fn a_group_is_on_the_cluster_of_its_topic_unless_forced() {
    let Fixture { admin, .. } = fixture(Format::Json).await;
    let elsewhere =
        admin.add_group(&group("g"), Format::Json, &topic("orders"), |g| g.cluster = cluster("b")).await;
    assert!(
        matches!(elsewhere, Err(AdminError::Misplaced { ref lives_on, .. }) if lives_on == "a"),
        "{elsewhere:?}"
    );
    let switched =
        admin.set_group(&group("billing"), Safety::Checked, |group| group.cluster = cluster("b")).await;
    assert!(matches!(switched, Err(AdminError::Misplaced { .. })), "{switched:?}");
    let forced =
        admin.set_group(&group("billing"), Safety::Forced, |group| group.cluster = cluster("b")).await;
    assert_eq!(forced.unwrap().cluster, cluster("b"));
}

#[tokio::test]
async fn missing_entries_are_reported_and_not_created() {
    let Fixture { admin, .. } = fixture(Format::Json).await;
    let missing = [
        admin.add_topic(&topic("t"), Format::Json, &cluster("nowhere"), |_| ()).await.map(drop),
        admin.add_group(&group("g"), Format::Json, &topic("nowhere"), |_| ()).await.map(drop),
        admin
            .set_topic(&topic("orders"), Safety::Forced, |topic| topic.cluster = cluster("nowhere"))
            .await
            .map(drop),
        admin.remove_group(&group("nowhere"), Safety::Forced).await,
        admin.producers(&topic("nowhere")).await.map(drop),
        admin.cluster(&cluster("nowhere")).await.map(drop),
    ];
    for result in missing {
        assert!(matches!(&result, Err(AdminError::Missing { name, .. }) if name == "nowhere"), "{result:?}");
    }
    assert_eq!(admin.topics().await.unwrap().len(), 1);
    assert_eq!(admin.groups().await.unwrap().len(), 1);
}

#[tokio::test]
async fn an_entry_is_added_once_and_an_empty_node_is_filled() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    let twice =
        admin.add_cluster(&cluster("a"), Format::Json, |meta| meta.bootstrap = "h:9092".to_owned()).await;
    assert!(matches!(twice, Err(AdminError::Exists { what: "cluster", .. })), "{twice:?}");
    registry.create("/zms/topic/half", bytes::Bytes::new()).await.unwrap();
    assert!(matches!(admin.topic(&topic("half")).await, Err(AdminError::Missing { .. })));
    admin.add_topic(&topic("half"), Format::Json, &cluster("b"), |_| ()).await.unwrap();
    assert_eq!(admin.topic(&topic("half")).await.unwrap().cluster, cluster("b"));
}

#[tokio::test]
async fn entries_in_use_are_not_removed_unless_forced() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    registry.register("/zms/topic/orders/10.0.0.1||p||1||t||2", "{}".into()).await.unwrap();
    registry.register("/zms/consumergroup/billing/10.0.0.2||c||1||t||2", "{}".into()).await.unwrap();
    let users = |result: Result<(), AdminError>| match result {
        Err(AdminError::InUse { users, .. }) => users,
        other => panic!("{other:?}"),
    };
    let on_a = users(admin.remove_cluster(&cluster("a"), Safety::Checked).await);
    assert_eq!(on_a, ["topic orders", "group billing"]);
    let of_orders = users(admin.remove_topic(&topic("orders"), Safety::Checked).await);
    assert_eq!(of_orders, ["group billing", "producer 10.0.0.1||p||1||t||2"]);
    let of_billing = users(admin.remove_group(&group("billing"), Safety::Checked).await);
    assert_eq!(of_billing, ["member 10.0.0.2||c||1||t||2"]);

    admin.remove_group(&group("billing"), Safety::Forced).await.unwrap();
    admin.remove_topic(&topic("orders"), Safety::Forced).await.unwrap();
    admin.remove_cluster(&cluster("a"), Safety::Checked).await.unwrap();
    assert_eq!(registry.children("/zms/topic").await.unwrap().unwrap().len(), 0);
}

#[tokio::test]
async fn the_cluster_of_a_used_topic_is_not_changed_by_accident() {
    let Fixture { admin, .. } = fixture(Format::Json).await;
    let switched =
        admin.set_topic(&topic("orders"), Safety::Checked, |topic| topic.cluster = cluster("b")).await;
    assert!(matches!(switched, Err(AdminError::InUse { .. })), "{switched:?}");
    let forced =
        admin.set_topic(&topic("orders"), Safety::Forced, |topic| topic.cluster = cluster("b")).await;
    assert_eq!(forced.unwrap().cluster, cluster("b"));
}

#[tokio::test]
async fn a_group_with_members_can_change_cluster_but_not_topic() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    registry.register("/zms/consumergroup/billing/10.0.0.2||c||1||t||2", "{}".into()).await.unwrap();
    admin.add_topic(&topic("refunds"), Format::Json, &cluster("a"), |_| ()).await.unwrap();
    let rebind = |group: &mut GroupMeta| group.topic = topic("refunds");
    let rebound = admin.set_group(&group("billing"), Safety::Checked, rebind).await;
    assert!(matches!(rebound, Err(AdminError::InUse { .. })), "{rebound:?}");
    admin.set_topic(&topic("orders"), Safety::Forced, |topic| topic.cluster = cluster("b")).await.unwrap();
    let follow = |group: &mut GroupMeta| group.cluster = cluster("b");
    let followed = admin.set_group(&group("billing"), Safety::Checked, follow).await;
    assert_eq!(followed.unwrap().cluster, cluster("b"));
}

#[tokio::test]
async fn a_running_migration_blocks_even_forced_edits() {
    let fixture = fixture(Format::Json).await;
    fixture.record("prepare").await;
    let admin = &fixture.admin;
    let (orders, billing) = (topic("orders"), group("billing"));
    let gate = GrayRelease { addresses: vec!["h".to_owned()], cluster: cluster("b") };
    let refused = [
        admin.set_topic(&orders, Safety::Forced, |topic| topic.cluster = cluster("b")).await.map(drop),
        admin.set_topic(&orders, Safety::Forced, |topic| topic.gate = Some(gate.clone())).await.map(drop),
        admin.set_group(&billing, Safety::Forced, |group| group.gate = Some(gate.clone())).await.map(drop),
        admin.add_group(&group("late"), Format::Json, &orders, |_| ()).await.map(drop),
        admin.remove_group(&billing, Safety::Forced).await,
        admin.remove_topic(&orders, Safety::Forced).await,
    ];
    for result in refused {
        assert!(
            matches!(&result, Err(AdminError::Moving { state, .. }) if state.contains("prepare")),
            "{result:?}"
        );
    }
    let suspended = admin.set_group(&billing, Safety::Checked, |group| group.suspend = true).await;
    assert!(suspended.unwrap().suspend, "edits that keep the route are allowed");
    fixture.record("idle").await;
    admin.set_topic(&orders, Safety::Forced, |topic| topic.cluster = cluster("b")).await.unwrap();
}

#[tokio::test]
async fn an_edit_is_retried_after_a_concurrent_write() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    let rival = registry.connect();
    let mut calls = 0;
    let written = admin
        .set_cluster(&cluster("a"), |meta| {
            calls += 1;
            meta.kafka_id = Some("id".to_owned());
            if calls == 1 {
                let data = r#"{"schema":1,"bootstrap":"new:9092","owner":"x"}"#;
                let write = rival.set("/zms/cluster/a", data.into(), 0);
                futures_util::FutureExt::now_or_never(write).expect("in memory").unwrap();
            }
        })
        .await
        .unwrap();
    assert_eq!((calls, written.bootstrap.as_str()), (2, "new:9092"));
    let node = registry.read("/zms/cluster/a").await.unwrap().unwrap();
    assert_eq!(&node.data[..], br#"{"schema":1,"bootstrap":"new:9092","owner":"x","clusterId":"id"}"#);
}

#[tokio::test]
async fn an_edit_that_changes_nothing_writes_nothing() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    admin.set_cluster(&cluster("a"), |_| ()).await.unwrap();
    assert_eq!(registry.read("/zms/cluster/a").await.unwrap().unwrap().version, 0);
}

#[tokio::test]
async fn settings_that_could_not_work_are_refused() {
    let Fixture { admin, .. } = fixture(Format::Json).await;
    let (a, orders) = (cluster("a"), topic("orders"));
    let property =
        async |name, value| admin.set_cluster(&a, |meta| set(&mut meta.properties, name, value)).await;
    assert_eq!(
        invalid_field(property("plugin.library.paths", "x.so").await),
        "property plugin.library.paths"
    );
    let plain = property("sasl.password", "hunter2").await.unwrap_err();
    assert!(matches!(plain, AdminError::Secret { .. }) && !plain.to_string().contains("hunter2"), "{plain}");
    property("sasl.password", "${env:KAFKA_PW}").await.unwrap();
    let gate = GrayRelease { addresses: vec!["10.0.0.1 10.0.0.2".to_owned()], cluster: cluster("b") };
    let two_in_one = admin.set_topic(&orders, Safety::Checked, |topic| topic.gate = Some(gate.clone())).await;
    assert_eq!(invalid_field(two_in_one), "gate");
    assert_eq!(invalid_field(admin.add_cluster(&cluster("c"), Format::Json, |_| ()).await), "bootstrap");
    let tuned = admin.set_topic(&orders, Safety::Checked, |meta| set(&mut meta.producer, "acks", "0")).await;
    assert_eq!(invalid_field(tuned), "property acks");
}

#[tokio::test]
async fn producer_settings_are_checked_against_each_of_their_clusters() {
    let Fixture { admin, .. } = fixture(Format::Json).await;
    let limit = |meta: &mut ClusterMeta| set(&mut meta.properties, "message.max.bytes", "200000");
    admin.set_cluster(&cluster("b"), limit).await.unwrap();
    let batch = |topic: &mut TopicMeta| set(&mut topic.producer, "batchSize", "500000");
    let orders = topic("orders");
    let refused = |result: Result<TopicMeta, AdminError>| match result {
        Err(AdminError::Invalid { field, reason, .. }) => {
            assert!(field == "producer" && reason.contains("200000 bytes"), "{field}: {reason}");
        }
        other => panic!("{other:?}"),
    };
    refused(admin.add_topic(&topic("late"), Format::Json, &cluster("b"), batch).await);
    admin.set_topic(&orders, Safety::Checked, batch).await.unwrap();
    refused(admin.set_topic(&orders, Safety::Forced, |topic| topic.cluster = cluster("b")).await);
    let gate = GrayRelease { addresses: vec!["10.0.0.1".to_owned()], cluster: cluster("b") };
    refused(admin.set_topic(&orders, Safety::Checked, |topic| topic.gate = Some(gate.clone())).await);
}

#[tokio::test]
async fn existing_invalid_settings_do_not_block_a_fix() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    let topics = r#"{"schema":1,"cluster":"a","producer":{"linger":"40s","acks":"0"}}"#;
    registry.create("/zms/topic/odd", topics.into()).await.unwrap();
    let groups = r#"{"schema":1,"cluster":"a","topic":"orders","consumer":{"sessionTimeout":"soon"}}"#;
    registry.create("/zms/consumergroup/odd", groups.into()).await.unwrap();
    let (topic, group) = (topic("odd"), group("odd"));
    let tune = async |name, value| {
        admin.set_topic(&topic, Safety::Checked, |meta| set(&mut meta.producer, name, value)).await
    };
    tune("compression", "lz4").await.unwrap();
    assert_eq!(invalid_field(tune("linger", "50s").await), "producer");
    tune("linger", "20ms").await.unwrap();

    admin.set_group(&group, Safety::Checked, |group| group.suspend = true).await.unwrap();
    let worse = |group: &mut GroupMeta| set(&mut group.consumer, "maxPollInterval", "5 weeks");
    assert_eq!(invalid_field(admin.set_group(&group, Safety::Checked, worse).await), "consumer");
}

#[tokio::test]
async fn servers_without_a_host_or_a_port_are_refused() {
    let Fixture { admin, .. } = fixture(Format::Json).await;
    for servers in ["nonsense", "h:9092,nonsense", ":9092", "h:0", "h:port"] {
        let added =
            admin.add_cluster(&cluster("c"), Format::Json, |meta| meta.bootstrap = servers.to_owned()).await;
        assert_eq!(invalid_field(added), "bootstrap", "{servers}");
    }
    let servers = "h:9092, SASL_SSL://k:9093 [::1]:9094";
    admin.add_cluster(&cluster("c"), Format::Json, |meta| meta.bootstrap = servers.to_owned()).await.unwrap();
}

#[tokio::test]
async fn a_node_that_cannot_be_read_is_listed_blocks_removal_and_can_be_forced_out() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    registry.create("/zms/consumergroup/broken", "bindingTopic=x,y".into()).await.unwrap();
    let groups = admin.groups().await.unwrap();
    assert_eq!(groups.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(), ["billing", "broken"]);
    assert!(groups[1].meta.is_err());
    let removed = admin.remove_cluster(&cluster("b"), Safety::Checked).await;
    assert!(
        matches!(removed, Err(AdminError::InUse { ref users, .. }) if users == &["group broken"]),
        "{removed:?}"
    );
    let checked = admin.remove_group(&group("broken"), Safety::Checked).await;
    assert!(matches!(checked, Err(AdminError::Unreadable(_))), "{checked:?}");
    admin.remove_group(&group("broken"), Safety::Forced).await.unwrap();
}

#[tokio::test]
async fn live_clients_are_listed_with_their_data() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    registry
        .register("/zms/topic/orders/10.0.0.1||pod||2.1||2024-05-01T10:00:00||7", r#"{"proto":1}"#.into())
        .await
        .unwrap();
    let clients = admin.producers(&topic("orders")).await.unwrap();
    assert_eq!(clients.len(), 1);
    assert_eq!(clients[0].instance.as_deref(), Some("pod"));
    assert_eq!(clients[0].data, Some(serde_json::json!({ "proto": 1 })));
    assert_eq!(admin.members(&group("billing")).await.unwrap(), []);
}

#[tokio::test]
async fn an_unreachable_registry_is_an_error() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    registry.disconnect();
    let result = admin.clusters().await;
    assert!(matches!(result, Err(AdminError::Registry(RegistryError::Unavailable { .. }))), "{result:?}");
}

#[test]
fn edits_can_be_made_on_any_thread() {
    fn assert_send(_: &impl Send) {}
    let admin = Admin::new(MemoryRegistry::new().shared());
    let (topic, group) = (topic("orders"), group("billing"));
    assert_send(&admin.set_topic(&topic, Safety::Checked, |_| ()));
    assert_send(&admin.add_group(&group, Format::Json, &topic, |_| ()));
    assert_send(&admin.remove_group(&group, Safety::Checked));
    assert_send(&admin.clusters());
    assert_send(&admin.set_group(&group, Safety::Checked, |_| ()));
    assert_send(&admin.convert(&EntryName::Topic(topic.clone()), Format::Json, Safety::Checked));
    assert_send(&admin.check_java(&EntryName::Topic(topic.clone())));
}

#[tokio::test]
async fn the_migration_record_is_returned_once_it_exists() {
    let fixture = fixture(Format::Json).await;
    assert_eq!(fixture.admin.migration(&topic("refunds")).await.unwrap(), None);
    fixture.record("fence").await;
    let record = fixture.admin.migration(&topic("orders")).await.unwrap().expect("just written");
    assert!(record.is_running() && record.id == "m1", "{record:?}");
}

#[tokio::test]
async fn many_topics_are_batched_and_fail_independently() {
    let Fixture { admin, registry } = fixture(Format::Json).await;
    let mut names: Vec<TopicName> = (0..250).map(|number| topic(&format!("topic-{number}"))).collect();
    for name in &names {
        admin.add_topic(name, Format::Json, &cluster("a"), |_| ()).await.unwrap();
    }
    let to_b = |_: &TopicName, topic: &mut TopicMeta| topic.cluster = cluster("b");
    let switched = admin.set_topics(&names, Safety::Checked, to_b).await;
    assert!(switched.iter().all(|topic| topic.as_ref().unwrap().cluster == cluster("b")));
    let mut writes = std::collections::BTreeSet::new();
    for name in &names {
        writes.insert(registry.read(&format!("/zms/topic/{name}")).await.unwrap().unwrap().changed);
    }
    assert_eq!(writes.len(), 3, "one transaction per hundred topics");

    // One topic is in use, one is being migrated, one is missing, and one is written concurrently.
    names.truncate(5);
    names.extend([topic("orders"), topic("nowhere")]);
    let record = r#"{"schema":1,"id":"m1","phase":"prepare","from":"a","to":"b"}"#;
    let idle = registry.read("/zms/migration/topic-1").await.unwrap().unwrap();
    registry.set("/zms/migration/topic-1", record.into(), idle.version).await.unwrap();
    let rival = registry.connect();
    let mut calls = 0;
    let back = |name: &TopicName, topic: &mut TopicMeta| {
        topic.cluster = cluster(if name.as_str() == "orders" { "b" } else { "a" });
        if name.as_str() == "topic-3" {
            calls += 1;
            if calls == 1 {
                let data = r#"{"schema":1,"cluster":"b","owner":"x"}"#;
                let write = rival.set("/zms/topic/topic-3", data.into(), 1);
                futures_util::FutureExt::now_or_never(write).expect("in memory").unwrap();
            }
        }
    };
    let results = admin.set_topics(&names, Safety::Checked, back).await;
    assert!(matches!(&results[1], Err(AdminError::Moving { .. })), "{results:?}");
    assert!(matches!(&results[5], Err(AdminError::InUse { .. })), "{results:?}");
    assert!(matches!(&results[6], Err(AdminError::Missing { .. })), "{results:?}");
    for index in [0, 2, 3, 4] {
        assert_eq!(results[index].as_ref().unwrap().cluster, cluster("a"), "{index}");
    }
    let node = registry.read("/zms/topic/topic-3").await.unwrap().unwrap();
    assert_eq!(&node.data[..], br#"{"schema":1,"cluster":"a","owner":"x"}"#);
    assert_eq!(calls, 2);
}

#[tokio::test]
async fn repair_and_conversion_keep_settings_that_the_console_erased() {
    let Fixture { admin, registry } = fixture(Format::Properties).await;
    let (billing, path) = (group("billing"), "/zms/consumergroup/billing");
    let tune = |meta: &mut GroupMeta| set(&mut meta.consumer, "sessionTimeout", "10s");
    let settings = admin.set_group(&billing, Safety::Checked, tune).await.unwrap().consumer;
    let rewrite = async |broadcast: &str| {
        let data = format!("clusterName=a\nbindingTopic=orders\nbroadcast={broadcast}");
        registry.set(path, data.into(), registry.read(path).await.unwrap().unwrap().version).await.unwrap();
    };
    rewrite("maybe").await;
    admin.set_group(&billing, Safety::Checked, |meta| meta.broadcast = false).await.unwrap();
    assert_eq!(admin.group(&billing).await.unwrap().consumer, settings);
    rewrite("null").await;
    for format in [Format::Json, Format::Properties] {
        admin.convert(&EntryName::Group(billing.clone()), format, Safety::Checked).await.unwrap();
        let read = admin.group(&billing).await.unwrap();
        assert_eq!((read.format(), &read.consumer), (format, &settings));
    }
}
