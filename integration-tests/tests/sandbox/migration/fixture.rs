//! A sandbox with one topic, and a stand-in for the coordinator that tests drive one step at a time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use zms_core::{
    metadata::GroupMeta,
    migration::{Ack, AckPhase, Round, registration::RegistrationData},
};
use zms_integration_tests::wait::{TIMEOUT, eventually, eventually_async};
use zms_sdk::{
    ClusterName, GroupName, TopicName, Zms,
    admin::Safety,
    kafka::KafkaEngine,
    testing::{MemoryRegistry, Sandbox},
};
use zms_sdk_client::{
    engine::{ClusterAdmin, Engine},
    registry::port::{Op, Registry},
};

pub(crate) const PARTITIONS: i32 = 4;
pub(crate) const RECORD: &str = "/zms/migration/orders";
const OFFSETS: &str = "/zms/migration/orders/offsets";
pub(crate) const TOPIC: &str = "/zms/topic/orders";

/// A migration of `orders`.
#[derive(Clone, Copy)]
pub(crate) struct Migration {
    pub(crate) number: u64,
    pub(crate) mode: &'static str,
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
    /// The number of an earlier migration that was aborted.
    pub(crate) aborted: Option<u64>,
}

impl Migration {
    pub(crate) const fn new(number: u64, from: &'static str, to: &'static str) -> Self {
        Self { number, mode: "ordered", from, to, aborted: None }
    }

    pub(crate) fn id(self) -> String {
        format!("m{}", self.number)
    }

    pub(crate) fn record(self, phase: &str, round: u64) -> String {
        let Self { mode, from, to, .. } = self;
        let past = self.aborted.map(|number| format!(r#"{{"id":"m{number}","end":"aborted","at":1}}"#));
        format!(
            r#"{{"schema":1,"id":"{}","phase":"{phase}","mode":"{mode}","round":{round},"from":"{from}","to":"{to}","tail":"{from}","history":[{}]}}"#,
            self.id(),
            past.unwrap_or_default()
        )
    }
}

pub(crate) struct Fixture {
    pub(crate) sandbox: Sandbox,
    groups: Vec<&'static str>,
    brokers: [(&'static str, Arc<dyn ClusterAdmin>); 2],
    /// The target's log end offsets before the current migration.
    base: Mutex<Vec<i64>>,
}

impl Fixture {
    /// Starts the sandbox with these groups on cluster `a`.
    pub(crate) async fn start(groups: impl Into<Vec<&'static str>>) -> Self {
        let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
        sandbox.topic("orders", PARTITIONS, "a").await.unwrap();
        let groups = groups.into();
        for group in &groups {
            sandbox.group(group, "orders").await.unwrap();
            // The tests count every delivery, so a starved member must not lose its session.
            let (name, steady) = (GroupName::new(*group).unwrap(), ("session.timeout.ms", "6000"));
            let set =
                |meta: &mut GroupMeta| drop(meta.consumer.insert(steady.0.to_owned(), steady.1.to_owned()));
            sandbox.admin().set_group(&name, Safety::Checked, set).await.unwrap();
        }
        let brokers = ["a", "b"].map(|name| {
            let spec = zms_core::metadata::ClusterSpec {
                name: ClusterName::new(name).unwrap(),
                bootstrap: sandbox.cluster(name).unwrap().bootstrap().to_owned(),
                kafka_id: None,
                properties: BTreeMap::default(),
                secrets: zms_core::metadata::SecretsMark::default(),
                changed: zms_core::metadata::ChangeId(1),
            };
            (name, KafkaEngine::new().open_admin(&spec).unwrap())
        });
        Self { sandbox, groups, brokers, base: Mutex::default() }
    }

    /// Connects a handle, and also returns its registry session so that the test can disturb it.
    pub(crate) async fn connect_with_session(&self, resolve_timeout: Duration) -> (MemoryRegistry, Zms) {
        let session = self.sandbox.registry().connect();
        let builder = Zms::builder().registry(session.shared()).resolve_timeout(resolve_timeout);
        (session, builder.connect().await.unwrap())
    }

    fn broker(&self, cluster: &str) -> &dyn ClusterAdmin {
        &*self.brokers.iter().find(|(name, _)| *name == cluster).unwrap().1
    }

    /// Returns the topic's log end offsets on a cluster.
    pub(crate) fn end_offsets(&self, cluster: &str) -> Vec<i64> {
        let topic = TopicName::new("orders").unwrap();
        let ask = || self.broker(cluster).log_ranges(&topic, TIMEOUT).unwrap();
        tokio::task::block_in_place(ask).iter().map(|log| log.high).collect()
    }

    /// Returns a group's committed offsets on a cluster, by partition.
    pub(crate) fn committed(&self, cluster: &str, group: &str) -> Vec<Option<i64>> {
        let (group, topic) = (GroupName::new(group).unwrap(), TopicName::new("orders").unwrap());
        let ask = || self.broker(cluster).committed(&group, &topic, TIMEOUT).unwrap();
        let mut offsets = vec![None; usize::try_from(PARTITIONS).unwrap()];
        for commit in tokio::task::block_in_place(ask) {
            offsets[usize::try_from(commit.partition).unwrap()] = Some(commit.offset);
        }
        offsets
    }

    /// Writes the nodes. Existing ones are updated in one transaction.
    pub(crate) async fn write(&self, nodes: impl IntoIterator<Item = (String, String)>) {
        let registry = self.sandbox.registry();
        let mut ops = Vec::new();
        for (path, data) in nodes {
            match registry.read(&path).await.unwrap() {
                Some(node) => ops.push(Op::Set { path, data: data.into(), version: node.version }),
                None => registry.create(&path, Bytes::from(data)).await.unwrap(),
            }
        }
        if !ops.is_empty() {
            registry.commit(ops).await.unwrap();
        }
    }

    pub(crate) async fn phase(&self, migration: Migration, phase: &str, round: u64) {
        self.write([(RECORD.to_owned(), migration.record(phase, round))]).await;
    }

    /// Runs the init and prepare phases.
    pub(crate) async fn prepare(&self, migration: Migration) {
        self.init(migration).await;
        self.phase(migration, "prepare", 0).await;
        self.until_prepared(migration).await;
    }

    /// Runs the init phase. Each group starts on the target at its committed offset there, or else at the log end.
    pub(crate) async fn init(&self, migration: Migration) {
        self.phase(migration, "init", 0).await;
        let ends = self.end_offsets(migration.to);
        self.base.lock().unwrap().clone_from(&ends);
        self.write([(OFFSETS.to_owned(), cutover_offsets(migration, &[], &[], &ends))]).await;
        for group in &self.groups {
            let committed = self.committed(migration.to, group);
            let own = committed
                .iter()
                .zip(&ends)
                .map(|(own, end)| own.filter(|_| migration.aborted.is_none()).unwrap_or(*end));
            let start: Vec<i64> = own.collect();
            let kind = if self.is_broadcast(group).await { "broadcast" } else { "sdk" };
            let part = format!(
                r#"{{"schema":1,"id":"{}","kind":"{kind}","startAt":{start:?},"fromAt":[],"state":"draining"}}"#,
                migration.id()
            );
            self.write([(format!("{RECORD}/g-{group}"), part)]).await;
        }
    }

    /// Waits until all clients are ready for the target.
    pub(crate) async fn until_prepared(&self, migration: Migration) {
        self.until_acknowledged(TOPIC, migration, AckPhase::Prepare, 0).await;
        for group in &self.groups {
            self.until_acknowledged(&group_path(group), migration, AckPhase::Prepare, 0).await;
        }
    }

    /// Fences the producers and cuts over.
    pub(crate) async fn fence_and_cut_over(&self, migration: Migration) {
        self.phase(migration, "fence", 1).await;
        self.cut_over(migration).await;
    }

    /// Cuts over to the target once all producers have acknowledged the fence.
    pub(crate) async fn cut_over(&self, migration: Migration) {
        self.until_acknowledged(TOPIC, migration, AckPhase::Fence, 1).await;
        let drain_to = self.end_offsets(migration.from);
        let topic = format!(r#"{{"schema":1,"cluster":"{}"}}"#, migration.to);
        let offsets = cutover_offsets(migration, &drain_to, &[], &self.base.lock().unwrap());
        self.write([
            (OFFSETS.to_owned(), offsets),
            (TOPIC.to_owned(), topic),
            (RECORD.to_owned(), migration.record("drain", 1)),
        ])
        .await;
    }

    /// Waits until the groups have switched to the target. Switches a broadcast group once all its instances have
    /// drained the source.
    pub(crate) async fn until_groups_switch(&self, migration: Migration) {
        for group in &self.groups {
            if self.is_broadcast(group).await {
                self.until_acknowledged(&group_path(group), migration, AckPhase::Drain, 1).await;
                let node = format!(
                    r#"{{"schema":1,"topic":"orders","cluster":"{}","broadcast":true}}"#,
                    migration.to
                );
                self.write([(group_path(group), node)]).await;
            }
            eventually_async(&format!("group {group} switches"), async || {
                self.cluster_of(group).await == migration.to
            })
            .await;
        }
    }

    /// Closes the source, waits until it is drained, and ends the migration.
    pub(crate) async fn close(&self, migration: Migration) {
        self.phase(migration, "closing", 1).await;
        self.end(migration).await;
    }

    /// Like [`close`](Self::close), when the source is already closed.
    pub(crate) async fn end(&self, migration: Migration) {
        let final_to = self.end_offsets(migration.from);
        let offsets = cutover_offsets(migration, &final_to, &final_to, &self.base.lock().unwrap());
        self.write([(OFFSETS.to_owned(), offsets)]).await;
        for group in &self.groups {
            if self.is_broadcast(group).await {
                self.until_acknowledged(&group_path(group), migration, AckPhase::Closing, 1).await;
                continue;
            }
            eventually(&format!("group {group} has drained the source"), || {
                let committed = self.committed(migration.from, group);
                committed.iter().zip(&final_to).all(|(done, end)| *end == 0 || *done >= Some(*end))
            })
            .await;
        }
        let past = format!(
            r#"{{"schema":1,"moves":[{{"id":"{}","from":"{}","to":"{}","drainTo":{final_to:?},"finalTo":{final_to:?},"baseStart":{:?}}}]}}"#,
            migration.id(),
            migration.from,
            migration.to,
            self.base.lock().unwrap()
        );
        self.write([(format!("{RECORD}/history"), past), (RECORD.to_owned(), migration.record("idle", 1))])
            .await;
    }

    /// Aborts the migration.
    pub(crate) async fn abort(&self, migration: Migration) {
        self.phase(Migration { aborted: Some(migration.number), ..migration }, "idle", 0).await;
    }

    /// Runs a whole migration.
    pub(crate) async fn migrate(&self, migration: Migration) {
        self.prepare(migration).await;
        self.fence_and_cut_over(migration).await;
        self.until_groups_switch(migration).await;
        self.close(migration).await;
    }

    async fn node_of(&self, group: &str) -> GroupMeta {
        let path = group_path(group);
        let node = self.sandbox.registry().read(&path).await.unwrap().unwrap();
        GroupMeta::parse(&path, &node.data).unwrap().unwrap()
    }

    async fn is_broadcast(&self, group: &str) -> bool {
        self.node_of(group).await.broadcast
    }

    /// Returns the cluster in a group's entry.
    pub(crate) async fn cluster_of(&self, group: &str) -> String {
        self.node_of(group).await.cluster.to_string()
    }

    /// Waits until `path` has registrations and all of them acknowledge this phase.
    pub(crate) async fn until_acknowledged(
        &self,
        path: &str,
        migration: Migration,
        phase: AckPhase,
        round: u64,
    ) {
        let ack = Some(Ack { round: Round { id: migration.id(), round }, phase });
        eventually_async(&format!("{phase:?} of {} at {path}", migration.id()), async || {
            let registrations = self.registrations(path).await;
            !registrations.is_empty() && registrations.iter().all(|registrations| registrations.ack == ack)
        })
        .await;
    }

    /// Returns the registrations under `path`.
    pub(crate) async fn registrations(&self, path: &str) -> Vec<RegistrationData> {
        let registry = self.sandbox.registry();
        let mut registrations = Vec::new();
        for name in registry.children(path).await.unwrap().unwrap_or_default() {
            let node = registry.read(&format!("{path}/{name}")).await.unwrap();
            registrations.extend(node.and_then(|node| RegistrationData::parse(&node.data)));
        }
        registrations
    }
}

pub(crate) fn group_path(group: &str) -> String {
    format!("/zms/consumergroup/{group}")
}

fn cutover_offsets(migration: Migration, drain_to: &[i64], final_to: &[i64], base_start: &[i64]) -> String {
    format!(
        r#"{{"schema":1,"id":"{}","drainTo":{drain_to:?},"finalTo":{final_to:?},"baseStart":{base_start:?}}}"#,
        migration.id()
    )
}
