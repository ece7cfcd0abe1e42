//! Registry edits that do not work must not stop a service.

use zms_integration_tests::{
    recorder::Recorder,
    sandbox::orders_and_billing,
    secrets,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    ClusterName, GroupName, Message, Subscription, Zms,
    admin::{AdminError, ClusterMeta, GroupMeta, Safety, TopicMeta},
    status::{Cause, Health},
    testing::Sandbox,
};
use zms_sdk_client::registry::port::{Op, Registry};

/// Changes an entry without the checks of the admin API, as another tool would.
macro_rules! edit {
    ($sandbox:expr, $meta:ty, $path:expr, $change:expr) => {{
        let node = $sandbox.registry().read($path).await.unwrap().unwrap();
        let mut meta = <$meta>::parse($path, &node.data).unwrap().unwrap();
        $change(&mut meta);
        let write = Op::Set { path: $path.to_owned(), data: meta.encode(), version: node.version };
        $sandbox.registry().commit(vec![write]).await.unwrap();
    }};
}

async fn edit_cluster(sandbox: &Sandbox, change: impl FnOnce(&mut ClusterMeta)) {
    edit!(sandbox, ClusterMeta, "/zms/cluster/a", change);
}

async fn edit_group(sandbox: &Sandbox, change: impl FnOnce(&mut GroupMeta)) {
    edit!(sandbox, GroupMeta, "/zms/consumergroup/billing", change);
}

fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    text.split(' ')
        .filter_map(|it| it.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
}

struct Service {
    zms: Zms,
    subscription: Subscription,
    handled: Recorder,
}

impl Service {
    async fn start(sandbox: &Sandbox) -> Self {
        let zms = secrets::allow(sandbox.builder()).connect().await.unwrap();
        let handled = Recorder::new();
        let service = Self { subscription: handled.attach(zms.subscribe("billing")).await, zms, handled };
        service.round_trip("first").await;
        service
    }

    async fn round_trip(&self, text: &'static str) {
        self.zms.send("orders", Message::new(text)).await.expect(text);
        eventually(text, || self.handled.count_where(|it| it.payload() == Some(text.as_bytes())) > 0).await;
    }

    async fn reports(&self, text: &str) {
        let is_it = |cause: &Cause| matches!(cause, Cause::Settings { reason } if reason.contains(text));
        eventually(
            text,
            || matches!(self.subscription.health(), Health::Degraded { causes } if causes.iter().any(is_it)),
        )
        .await;
    }

    async fn is_healthy_after(&self, rebuilds: u64) {
        eventually("healthy", || {
            self.subscription.inspect().counts.rebuilds == rebuilds
                && self.subscription.health() == Health::Healthy
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_service_keeps_its_clients_through_bad_edits() {
    let sandbox = orders_and_billing(1).await;
    let service = Service::start(&sandbox).await;
    let group = sandbox.admin().group(&GroupName::new("billing").unwrap()).await.unwrap();
    for (setting, reported) in [
        ("fetch.max.bytes=500000", "fetch.max.bytes (500000)"),
        ("partition.assignment.strategy=range,cooperative-sticky", "cooperative-sticky alone"),
        ("maxPollInterval=soon", "maxPollInterval=soon"),
    ] {
        edit_group(&sandbox, |meta| {
            meta.consumer = group.consumer.clone().into_iter().chain(pairs(setting)).collect();
        })
        .await;
        service.reports(reported).await;
        service.round_trip(setting).await;
    }
    edit_group(&sandbox, |meta| *meta = group).await;
    let cluster = sandbox.admin().cluster(&ClusterName::new("a").unwrap()).await.unwrap();
    for (setting, reported) in [
        ("security.protocol=TLS", "security.protocol"),
        ("sasl.password=${env:KAFKA_SURELY_NOT_SET}", "cannot be read"),
        ("sasl.password=${env:PATH}", "ZMS_SECRETS_ALLOW does not list"),
    ] {
        edit_cluster(&sandbox, |meta| meta.properties = pairs(setting).collect()).await;
        service.reports(reported).await;
        service.round_trip(setting).await;
    }
    edit_cluster(&sandbox, |meta| {
        *meta = cluster.clone();
        meta.kafka_id = Some("mistyped".to_owned());
    })
    .await;
    service.reports("mistyped").await;
    service.round_trip("wrong id").await;
    sandbox.cluster("b").unwrap().hide_topic("orders").unwrap();
    edit_cluster(&sandbox, |meta| {
        meta.kafka_id = None;
        sandbox.cluster("b").unwrap().bootstrap().clone_into(&mut meta.bootstrap);
    })
    .await;
    service.reports("topic orders does not exist").await;
    sandbox.cluster("b").unwrap().all_brokers_down().unwrap();
    service.reports("Connection refused").await;
    service.round_trip("wrong servers").await;
    edit_cluster(&sandbox, |meta| *meta = cluster).await;
    service.is_healthy_after(0).await;
    service.zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn new_settings_are_adopted_once_they_work() {
    let (sandbox, directory) = (orders_and_billing(1).await, tempfile::tempdir().unwrap());
    let service = Service::start(&sandbox).await;
    let file = directory.path().join("password");
    let secret = ("sasl.password".to_owned(), format!("${{file:{}}}", file.display()));
    edit_cluster(&sandbox, |meta| meta.properties.extend([secret])).await;
    service.reports("cannot be read").await;
    std::fs::write(file, "hunter2").unwrap();
    service.is_healthy_after(1).await;
    service.round_trip("second").await;
    service.zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_service_runs_without_refused_settings_and_follows_a_migration() {
    let sandbox = orders_and_billing(1).await;
    edit_cluster(&sandbox, |meta| {
        meta.properties.extend(pairs("socket.timeout.ms=1 reconnect.backoff.ms=20000"));
    })
    .await;
    edit_group(&sandbox, |meta| meta.consumer.extend(pairs("fetch.max.bytes=500000"))).await;
    let change =
        |meta: &mut TopicMeta| meta.producer.extend(pairs("batch.num.messages=0 linger=1h compression=zstd"));
    edit!(sandbox, TopicMeta, "/zms/topic/orders", change);
    let service = Service::start(&sandbox).await;
    service.reports("fetch.max.bytes").await;
    sandbox.migrate("orders", "b").await.unwrap();
    service.round_trip("second").await;
    service.zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_partitioner_is_never_replaced_by_the_default() {
    let sandbox = orders_and_billing(1).await;
    let change = |meta: &mut TopicMeta| meta.producer.extend(pairs("partitioner=Fnv1a"));
    edit!(sandbox, TopicMeta, "/zms/topic/orders", change);
    let zms = secrets::allow(sandbox.builder()).connect().await.unwrap();
    let error = zms.send("orders", Message::new("paid").key("order-42")).await.unwrap_err();
    assert!(error.to_string().contains("partitioner=Fnv1a"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_security_setting_never_leads_to_a_plain_connection() {
    for setting in ["security.protocol=TLS", "security.protocl=SSL"] {
        let sandbox = orders_and_billing(1).await;
        edit_cluster(&sandbox, |meta| meta.properties.extend(pairs(setting))).await;
        let zms = secrets::allow(sandbox.builder()).connect().await.unwrap();
        let error = zms.send("orders", Message::new("confidential")).await.unwrap_err();
        assert!(error.to_string().contains("security.protocol"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_between_a_group_and_its_cluster_are_refused_from_both_sides() {
    let sandbox = orders_and_billing(1).await;
    let (admin, cluster, group) =
        (sandbox.admin(), ClusterName::new("a").unwrap(), GroupName::new("billing").unwrap());
    let set_group = |text: &'static str| {
        admin.set_group(&group, Safety::Checked, move |meta| meta.consumer.extend(pairs(text)))
    };
    let set_cluster =
        |text: &'static str| admin.set_cluster(&cluster, move |meta| meta.properties.extend(pairs(text)));
    assert!(matches!(set_group("fetch.max.bytes=500000").await, Err(AdminError::Invalid { .. })));
    assert!(matches!(set_cluster("security.protocol=TLS").await, Err(AdminError::Invalid { .. })));
    set_cluster("message.max.bytes=500000").await.unwrap();
    set_group("fetch.max.bytes=500000").await.unwrap();
    let error = set_cluster("message.max.bytes=500001").await.unwrap_err().to_string();
    assert!(error.contains("group billing") && error.contains("fetch.max.bytes"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_works_with_metadata_intervals_that_librdkafka_cannot_handle() {
    for setting in [
        "topic.metadata.refresh.interval.ms=900000",
        "metadata.max.age.ms=3600000",
        "metadata.recovery.rebootstrap.trigger.ms=0",
    ] {
        let sandbox = orders_and_billing(1).await;
        edit_cluster(&sandbox, |meta| meta.properties.extend(pairs(setting))).await;
        Service::start(&sandbox).await.zms.close(TIMEOUT).await.unwrap();
    }
}
