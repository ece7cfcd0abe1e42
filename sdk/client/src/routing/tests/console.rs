//! Rewrites of entries by ZMS's console, mixed with edits by this version and by version 0.1.0.

use std::sync::Arc;

use zms_core::metadata::name::ClusterName;

use super::support::{LIMIT, Operator, Service, config, group, settle, topic};
use crate::{
    admin::{Admin, AdminError, BackupState, ClusterMeta, EntryName, Format, Safety, StatisticsLogger},
    registry::{
        faulty::FaultyRegistry,
        port::{Registry, RegistryError},
    },
    routing::{ResolveError, RoutingConfig},
};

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

/// The version of the SDK that edits an entry.
#[derive(Debug, Clone, Copy)]
enum Writer {
    Current,
    /// Version 0.1.0, which writes neither marker nor backup.
    Released,
}

impl Operator {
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

    /// The cluster as version 0.1.0 reads it.
    async fn stored(&self) -> ClusterMeta {
        ClusterMeta::parse(CLUSTER, &self.0.read(CLUSTER).await.unwrap().unwrap().data).unwrap().unwrap()
    }

    async fn edit(&self, writer: Writer, mut change: impl FnMut(&mut ClusterMeta)) {
        match writer {
            Writer::Current => drop(self.admin().set_cluster(&name(), change).await.unwrap()),
            Writer::Released => {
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

impl Service {
    /// The protocol in use, and whether a downgrade is being refused.
    async fn security(&self) -> String {
        settle().await;
        let refusing = if self.router.refused_downgrades().is_empty() { "" } else { ", refusing" };
        let route = self.sink.last();
        format!("{}{refusing}", route.cluster.properties.get(PROTOCOL).map_or("none", String::as_str))
    }
}

#[tokio::test(start_paused = true)]
async fn a_rewrite_changes_no_route_and_the_next_write_restores_the_keys() {
    for format in [Format::Json, Format::Properties] {
        let operator = Operator::with_clusters().await;
        let (admin, name, t, g) = (operator.admin(), name(), topic("t"), group("g"));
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
        assert_eq!(running.sink.routes().len(), 1);
        assert!(running.client.calls().iter().all(|call| !call.contains("settings")), "no backup is watched");
        let started = operator.service().await;
        assert!(started.sink.last().cluster.same_client(&running.sink.last().cluster));
        assert_eq!(started.sink.last().producer["linger"], "5ms");
        assert_eq!(started.router.group(&g).await.unwrap().routes.borrow().consumer, consumer.into());
        assert_eq!(operator.states().await, [const { BackupState::Erased }; 3]);

        operator.edit(Writer::Current, |_| ()).await;
        assert_eq!(operator.stored().await.properties, cluster.properties);
        assert!(operator.sync().await && operator.sync().await);
        assert_eq!(operator.states().await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn either_version_can_downgrade_on_purpose() {
    for secured_by in [Writer::Current, Writer::Released] {
        for downgraded_by in [Writer::Current, Writer::Released] {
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
    let operator = Operator::secured_by(Writer::Released).await;
    assert_eq!(operator.states().await, [BackupState::Missing]);
    let running = operator.service().await;
    operator.put(CLUSTER, REWRITTEN).await;
    assert_eq!(running.security().await, "SSL, refusing");
    assert_eq!(running.sink.routes().len(), 1);

    operator.edit(Writer::Current, |cluster| cluster.bootstrap = "new:9092".to_owned()).await;
    assert_eq!(running.security().await, "SSL, refusing");
    assert_eq!(running.sink.last().cluster.bootstrap, "new:9092");
    operator.edit(Writer::Released, protocol("PLAINTEXT")).await;
    assert_eq!(running.security().await, "PLAINTEXT");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_keeps_the_security_settings_across_restarts() {
    for (writer, expected) in [(Writer::Current, "SSL"), (Writer::Released, "SSL, refusing")] {
        let (operator, directory) = (Operator::secured_by(writer).await, tempfile::tempdir().unwrap());
        let run = async |client: Arc<FaultyRegistry>| {
            let config = RoutingConfig { snapshot: Some(directory.path().join("snapshot")), ..config() };
            let service = Service::start(&client, config).await.unwrap();
            let security = service.security().await;
            service.router.close(LIMIT).await;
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
    for writer in [Writer::Current, Writer::Released] {
        let operator = Operator::secured_by(Writer::Released).await;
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
    operator.edit(Writer::Released, protocol("SASL_SSL")).await;
    assert_eq!(operator.states().await, [BackupState::Outdated]);
    let running = operator.service().await;
    for _ in 0..2 {
        operator.put(CLUSTER, REWRITTEN).await;
        assert_eq!(running.security().await, "SASL_SSL, refusing");
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_edit_after_a_rewrite_is_merged_with_the_backup() {
    let operator = Operator::secured_by(Writer::Current).await;
    operator.edit(Writer::Current, |cluster| cluster.kafka_id = Some("old".to_owned())).await;
    operator.put(CLUSTER, REWRITTEN).await;
    operator.edit(Writer::Released, |cluster| cluster.kafka_id = Some("new".to_owned())).await;
    let service = operator.service().await;
    assert_eq!(service.security().await, "SSL");
    assert_eq!(service.sink.last().cluster.kafka_id.as_deref(), Some("new"));
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_is_added_again_inherits_no_settings() {
    let operator = Operator::secured_by(Writer::Current).await;
    let (admin, running) = (operator.admin(), operator.service().await);
    admin.remove_cluster(&name(), Safety::Forced).await.unwrap();
    assert_eq!(operator.0.read(BACKUP).await.unwrap(), None);
    admin.add_cluster(&name(), Format::Properties, |it| it.bootstrap = "c:9092".to_owned()).await.unwrap();
    assert_eq!(running.security().await, "none");

    // Version 0.1.0 leaves the backup behind.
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
    let error = Service::start(&operator.client(), config()).await.err().unwrap();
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
        let error = Service::start(&operator.client(), config()).await.err().unwrap().to_string();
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
    assert!(matches!(Service::start(&client, config()).await, Err(ResolveError::Unreadable { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_never_combined_with_an_older_state_of_its_entry() {
    let operator = Operator::secured_by(Writer::Current).await;
    operator.put(CLUSTER, REWRITTEN).await;
    let older = operator.0.read(CLUSTER).await.unwrap().unwrap();
    operator.edit(Writer::Current, |cluster| cluster.bootstrap = "new:9092".to_owned()).await;
    let restored = crate::settings::restore(&operator.0, CLUSTER, older).await.unwrap();
    assert_eq!(Some(restored.node), operator.0.read(CLUSTER).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_malformed_backup_is_ignored_only_if_it_was_created_after_the_last_write() {
    let operator = Operator::secured_by(Writer::Released).await;
    operator.put(BACKUP, "{").await;
    assert_eq!(operator.service().await.security().await, "SSL");
    assert!(matches!(operator.states().await[..], [BackupState::Unreadable(_)]));
    assert!(operator.sync().await);

    operator.put(CLUSTER, REWRITTEN).await;
    operator.put(BACKUP, "{").await;
    let started = Service::start(&operator.client(), config()).await;
    assert!(matches!(started, Err(ResolveError::Unreadable { .. })));
}
