//! How clients and [`Admin`] treat entries that ZMS's console rewrites, between edits with and without a
//! backup.

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    routing::route::TopicRoute,
};
use zms_sdk_client::{
    registry::{
        MemoryRegistry,
        faulty::FaultyRegistry,
        port::{Registry, RegistryError},
    },
    routing::{
        ResolveError,
        probe::{Probe, ProbedTopic},
    },
    settings,
};

use super::{Admin, AdminError, BackupState, ClusterMeta, EntryName, Format, Safety, StatisticsLogger};

const CLUSTER: &str = "/zms/cluster/c";
const BACKUP: &str = "/zms/settings/cluster/c";
const REWRITTEN: &str = "bootAddr=c:9092\nbrokerType=kafka\nserverIps=zk:2181";
const PROTOCOL: &str = "security.protocol";

fn name() -> ClusterName {
    ClusterName::new("c").unwrap()
}

fn protocol(value: &str) -> impl FnMut(&mut ClusterMeta) {
    move |cluster| drop(cluster.properties.insert(PROTOCOL.to_owned(), value.to_owned()))
}

fn no_protocol(cluster: &mut ClusterMeta) {
    cluster.properties.remove(PROTOCOL);
}

/// The program that edits an entry.
#[derive(Debug, Clone, Copy)]
enum Writer {
    Current,
    /// It writes neither marker nor backup, like version 0.1.0.
    Unmarked,
}

/// Writes nodes unconditionally.
struct Operator(MemoryRegistry);

impl Operator {
    async fn with_clusters() -> Self {
        let operator = Self(MemoryRegistry::new());
        operator.put("/zms/cluster/a", "bootAddr=a:9092\nbrokerType=kafka").await;
        operator.put("/zms/cluster/b", "bootAddr=b:9092\nbrokerType=kafka").await;
        operator
    }

    async fn put(&self, path: &str, data: &str) {
        let data = Bytes::copy_from_slice(data.as_bytes());
        match self.0.read(path).await.unwrap() {
            Some(node) => drop(self.0.set(path, data, node.version).await.unwrap()),
            None => self.0.create(path, data).await.unwrap(),
        }
    }

    async fn topic_on(&self, name: &str, cluster: &str) {
        self.put(&format!("/zms/topic/{name}"), &format!("clusterName={cluster}\ntype=topic")).await;
    }

    async fn delete(&self, path: &str) {
        let version = self.0.read(path).await.unwrap().unwrap().version;
        self.0.delete(path, version).await.unwrap();
    }

    fn client(&self) -> Arc<FaultyRegistry> {
        FaultyRegistry::new(self.0.connect())
    }

    async fn service(&self) -> Service {
        Service::start(&self.client(), None).await.unwrap()
    }

    /// Topic `t` on cluster `c`, which the console has created and `writer` has switched to TLS.
    async fn secured_by(writer: Writer) -> Self {
        let operator = Self::with_clusters().await;
        operator.put(CLUSTER, REWRITTEN).await;
        operator.topic_on("t", "c").await;
        operator.edit(writer, protocol("SSL")).await;
        operator
    }

    fn admin(&self) -> Admin {
        Admin::new(self.0.shared())
    }

    /// The cluster without its backup.
    async fn stored(&self) -> ClusterMeta {
        ClusterMeta::parse(CLUSTER, &self.0.read(CLUSTER).await.unwrap().unwrap().data).unwrap().unwrap()
    }

    async fn edit(&self, writer: Writer, mut change: impl FnMut(&mut ClusterMeta)) {
        match writer {
            Writer::Current => drop(self.admin().set_cluster(&name(), change).await.unwrap()),
            Writer::Unmarked => {
                let mut cluster = self.stored().await;
                change(&mut cluster);
                self.put(CLUSTER, str::from_utf8(&cluster.encode()).unwrap()).await;
            }
        }
    }

    async fn states(&self) -> Vec<BackupState> {
        self.admin().unsynced_settings().await.unwrap().into_iter().map(|entry| entry.state).collect()
    }

    async fn sync(&self) -> bool {
        let entries = self.admin().unsynced_settings().await.unwrap();
        self.admin().sync_settings(&entries[0]).await.is_ok()
    }
}

/// A process that produces to topic `t`.
struct Service {
    client: Arc<FaultyRegistry>,
    router: Probe,
    topic: ProbedTopic,
    first_route: Arc<TopicRoute>,
}

impl Service {
    async fn start(client: &Arc<FaultyRegistry>, snapshot: Option<PathBuf>) -> Result<Self, ResolveError> {
        let router = Probe::start(Arc::clone(client) as _, "memory", snapshot);
        let topic = router.topic(&TopicName::new("t").unwrap()).await?;
        let first_route = topic.routes.borrow().clone().unwrap();
        Ok(Self { client: Arc::clone(client), router, topic, first_route })
    }

    fn route(&self) -> Arc<TopicRoute> {
        self.topic.routes.borrow().clone().unwrap()
    }

    fn has_first_route(&self) -> bool {
        Arc::ptr_eq(&self.route(), &self.first_route)
    }

    /// The protocol in use, and whether a downgrade is being refused.
    async fn security(&self) -> String {
        // The clock is paused, so this lets all pending work run.
        tokio::time::sleep(Duration::from_secs(20)).await;
        let refusing = if self.router.refuses_downgrade() { ", refusing" } else { "" };
        let route = self.route();
        format!("{}{refusing}", route.cluster.properties.get(PROTOCOL).map_or("none", String::as_str))
    }
}

#[tokio::test(start_paused = true)]
async fn a_rewrite_changes_no_route_and_the_next_write_restores_the_keys() {
    for format in [Format::Json, Format::Properties] {
        let operator = Operator::with_clusters().await;
        let (admin, name, t, g) =
            (operator.admin(), name(), TopicName::new("t").unwrap(), GroupName::new("g").unwrap());
        let added = admin.add_cluster(&name, format, |cluster| {
            (cluster.bootstrap, cluster.kafka_id) = ("c:9092".to_owned(), Some("id".to_owned()));
            cluster.properties.insert("ssl.ca.location".to_owned(), r"C:\証明書\ca.pem".to_owned());
            protocol("SSL")(cluster);
        });
        let cluster = added.await.unwrap();
        let added = admin.add_topic(&t, format, &name, |topic| {
            topic.statistics = StatisticsLogger::Disk;
            topic.producer.insert("linger".to_owned(), "5ms".to_owned());
        });
        added.await.unwrap();
        let consumer = [("session.timeout.ms".to_owned(), "20000".to_owned())];
        admin.add_group(&g, format, &t, |group| group.consumer = consumer.clone().into()).await.unwrap();
        assert_eq!(operator.states().await, []);
        let running = operator.service().await;

        operator.put(CLUSTER, REWRITTEN).await;
        operator.topic_on("t", "c").await;
        operator.put("/zms/consumergroup/g", "clusterName=c\nbindingTopic=t").await;
        assert_eq!(running.security().await, "SSL");
        assert!(running.has_first_route());
        assert!(running.client.calls().iter().all(|call| !call.contains("settings")), "no backup is watched");
        let started = operator.service().await;
        assert!(started.route().cluster.same_client(&running.route().cluster));
        assert_eq!(started.route().producer["linger"], "5ms");
        assert_eq!(started.router.group(&g).await.unwrap().routes.borrow().consumer, consumer.into());
        assert_eq!(operator.states().await, [const { BackupState::Erased }; 3]);

        operator.edit(Writer::Current, |_| ()).await;
        assert_eq!(operator.stored().await.properties, cluster.properties);
        assert!(operator.sync().await && operator.sync().await);
        assert_eq!(operator.states().await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn either_writer_can_downgrade_on_purpose() {
    for secured_by in [Writer::Current, Writer::Unmarked] {
        for downgraded_by in [Writer::Current, Writer::Unmarked] {
            let operator = Operator::secured_by(secured_by).await;
            let running = operator.service().await;
            operator.edit(downgraded_by, no_protocol).await;
            assert_eq!(running.security().await, "none", "{secured_by:?}, {downgraded_by:?}");
            assert_eq!(operator.service().await.security().await, "none");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_setting_removed_between_two_rewrites_stays_removed() {
    let operator = Operator::secured_by(Writer::Current).await;
    let running = operator.service().await;
    operator.put(CLUSTER, REWRITTEN).await;
    assert_eq!(running.security().await, "SSL");
    operator.edit(Writer::Current, no_protocol).await;
    assert_eq!(running.security().await, "none");
    operator.put(CLUSTER, REWRITTEN).await;
    assert_eq!(running.security().await, "none");
}

#[tokio::test(start_paused = true)]
async fn without_a_backup_a_running_client_refuses_the_downgrade_until_it_is_explicit() {
    let operator = Operator::secured_by(Writer::Unmarked).await;
    assert_eq!(operator.states().await, [BackupState::Missing]);
    let running = operator.service().await;
    operator.put(CLUSTER, REWRITTEN).await;
    assert_eq!(running.security().await, "SSL, refusing");
    assert!(running.has_first_route());

    operator.edit(Writer::Current, |cluster| cluster.bootstrap = "new:9092".to_owned()).await;
    assert_eq!(running.security().await, "SSL, refusing");
    assert_eq!(running.route().cluster.bootstrap, "new:9092");
    operator.edit(Writer::Unmarked, protocol("PLAINTEXT")).await;
    assert_eq!(running.security().await, "PLAINTEXT");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_keeps_the_security_settings_across_restarts() {
    for (writer, expected) in [(Writer::Current, "SSL"), (Writer::Unmarked, "SSL, refusing")] {
        let (operator, directory) = (Operator::secured_by(writer).await, tempfile::tempdir().unwrap());
        let run = async |client: Arc<FaultyRegistry>| {
            let service = Service::start(&client, Some(directory.path().join("snapshot"))).await.unwrap();
            let security = service.security().await;
            service.router.close(Duration::from_secs(120)).await;
            security
        };
        assert_eq!(run(operator.client()).await, "SSL");
        operator.put(CLUSTER, REWRITTEN).await;
        assert_eq!(run(operator.client()).await, expected);
        assert_eq!(run(FaultyRegistry::new(operator.0.connect_offline())).await, "SSL");
        operator.edit(Writer::Current, |cluster| cluster.kafka_id = Some("id".to_owned())).await;
        assert_eq!(run(operator.client()).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_edit_does_not_hide_a_rewrite_that_the_client_missed() {
    for writer in [Writer::Current, Writer::Unmarked] {
        let operator = Operator::secured_by(Writer::Unmarked).await;
        let running = operator.service().await;
        running.client.inner.disconnect();
        operator.put(CLUSTER, REWRITTEN).await;
        operator.edit(writer, |cluster| cluster.kafka_id = Some("id".to_owned())).await;
        running.client.inner.reconnect();
        assert_eq!(running.security().await, "SSL, refusing");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outdated_backup_is_reported_and_does_not_downgrade_a_running_client() {
    let operator = Operator::secured_by(Writer::Current).await;
    operator.edit(Writer::Unmarked, protocol("SASL_SSL")).await;
    assert_eq!(operator.states().await, [BackupState::Outdated]);
    let running = operator.service().await;
    for _ in 0..2 {
        operator.put(CLUSTER, REWRITTEN).await;
        assert_eq!(running.security().await, "SASL_SSL, refusing");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unmarked_edit_after_a_rewrite_is_merged_with_the_backup() {
    let operator = Operator::secured_by(Writer::Current).await;
    operator.edit(Writer::Current, |cluster| cluster.kafka_id = Some("old".to_owned())).await;
    operator.put(CLUSTER, REWRITTEN).await;
    operator.edit(Writer::Unmarked, |cluster| cluster.kafka_id = Some("new".to_owned())).await;
    let service = operator.service().await;
    assert_eq!(service.security().await, "SSL");
    assert_eq!(service.route().cluster.kafka_id.as_deref(), Some("new"));
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_is_added_again_inherits_no_settings() {
    let operator = Operator::secured_by(Writer::Current).await;
    let (admin, running) = (operator.admin(), operator.service().await);
    admin.remove_cluster(&name(), Safety::Forced).await.unwrap();
    assert_eq!(operator.0.read(BACKUP).await.unwrap(), None);
    admin.add_cluster(&name(), Format::Properties, |it| it.bootstrap = "c:9092".to_owned()).await.unwrap();
    assert_eq!(running.security().await, "none");

    // Another tool leaves the backup behind.
    let operator = Operator::secured_by(Writer::Current).await;
    let running = operator.service().await;
    operator.delete(CLUSTER).await;
    operator.put(CLUSTER, "brokerType=kafka\nbootAddr=c:9092").await;
    assert_eq!(running.security().await, "none");
    assert_eq!(operator.states().await, [BackupState::Orphaned]);
    assert!(operator.sync().await);
    assert!(operator.stored().await.properties.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_secured_cluster_that_the_console_adds_again_needs_an_explicit_protocol() {
    let operator = Operator::secured_by(Writer::Current).await;
    let running = operator.service().await;
    operator.delete(CLUSTER).await;
    for data in ["", REWRITTEN, REWRITTEN] {
        operator.put(CLUSTER, data).await;
    }
    assert_eq!(running.security().await, "SSL, refusing");
    let admin = operator.admin();
    for result in [
        admin.set_cluster(&name(), |it| it.kafka_id = Some("id".to_owned())).await.map(drop),
        admin.convert(&EntryName::Cluster(name()), Format::Json, Safety::Forced).await,
        admin.connectable_cluster(&name()).await.map(drop),
    ] {
        assert!(matches!(result, Err(AdminError::Downgraded { .. })), "{result:?}");
    }
    assert!(admin.cluster(&name()).await.unwrap().properties.is_empty());
    let error = Service::start(&operator.client(), None).await.err().unwrap();
    assert!(error.to_string().contains("security.protocol=PLAINTEXT"), "{error}");
    assert_eq!(operator.states().await, [BackupState::Downgraded]);
    assert!(!operator.sync().await);
    operator.edit(Writer::Current, protocol("PLAINTEXT")).await;
    assert_eq!(operator.service().await.security().await, "PLAINTEXT");
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_backup_makes_a_rewritten_entry_unreadable() {
    for data in ["hunter2", r#"{"schema":2}"#, r#"{"schema":1,"properties":"hunter2"}"#, r#"{"a":"hunter2"#] {
        let operator = Operator::secured_by(Writer::Current).await;
        operator.put(BACKUP, data).await;
        let running = operator.service().await;
        operator.put(CLUSTER, REWRITTEN).await;
        assert_eq!(running.security().await, "SSL");
        let error = Service::start(&operator.client(), None).await.err().unwrap().to_string();
        assert!(error.contains(BACKUP) && !error.contains("hunter2"), "{error}");
        let clusters = operator.admin().clusters().await.unwrap();
        assert_eq!(clusters.iter().map(|it| it.meta.is_ok()).collect::<Vec<_>>(), [true, true, false]);
        assert!(!operator.sync().await);
        operator.admin().remove_cluster(&name(), Safety::Forced).await.unwrap();
    }
    let operator = Operator::secured_by(Writer::Current).await;
    operator.put(CLUSTER, REWRITTEN).await;
    let client = operator.client();
    client.answer(BACKUP, Err(RegistryError::Denied { path: BACKUP.to_owned() }));
    assert!(matches!(Service::start(&client, None).await, Err(ResolveError::Unreadable { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_never_combined_with_an_older_state_of_its_entry() {
    let operator = Operator::secured_by(Writer::Current).await;
    operator.put(CLUSTER, REWRITTEN).await;
    let older = operator.0.read(CLUSTER).await.unwrap().unwrap();
    operator.edit(Writer::Current, |cluster| cluster.bootstrap = "new:9092".to_owned()).await;
    let restored = settings::restore(&operator.0, CLUSTER, older).await.unwrap();
    assert_eq!(Some(restored.node), operator.0.read(CLUSTER).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_malformed_backup_is_ignored_only_if_it_was_created_after_the_last_write() {
    let operator = Operator::secured_by(Writer::Unmarked).await;
    operator.put(BACKUP, "{").await;
    assert_eq!(operator.service().await.security().await, "SSL");
    assert!(matches!(operator.states().await[..], [BackupState::Unreadable(_)]));
    assert!(operator.sync().await);

    operator.put(CLUSTER, REWRITTEN).await;
    operator.put(BACKUP, "{").await;
    let started = Service::start(&operator.client(), None).await;
    assert!(matches!(started, Err(ResolveError::Unreadable { .. })));
}
