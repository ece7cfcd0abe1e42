//! Two clusters with one topic, and the hand that moves it between them.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use bytes::Bytes;
use zms_core::{
    metadata::GroupMeta,
    migration::{Ack, AckPhase, Round, registration::RegistrationData},
};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::Safety,
    kafka::KafkaEngine,
    spi::{ClusterAdmin, Engine, Op, Registry},
    testing::Sandbox,
};

/// Generous: reached only when a test fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const PARTITIONS: i32 = 4;
const RECORD: &str = "/zms/migration/orders";
const OFFSETS: &str = "/zms/migration/orders/offsets";
const TOPIC: &str = "/zms/topic/orders";

/// A move of `orders`, as its record says it.
#[derive(Clone, Copy)]
pub(crate) struct Move {
    pub(crate) number: u64,
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
    /// An earlier move that was aborted.
    pub(crate) aborted: Option<u64>,
}

impl Move {
    pub(crate) fn new(number: u64, from: &'static str, to: &'static str) -> Self {
        Self { number, from, to, aborted: None }
    }

    pub(crate) fn id(self) -> String {
        format!("m{}", self.number)
    }

    pub(crate) fn record(self, phase: &str, round: u64) -> String {
        let Self { from, to, .. } = self;
        let past = self.aborted.map(|number| format!(r#"{{"id":"m{number}","end":"aborted","at":1}}"#));
        format!(
            r#"{{"schema":1,"id":"{}","phase":"{phase}","mode":"ordered","round":{round},"from":"{from}","to":"{to}","tail":"{from}","history":[{}]}}"#,
            self.id(),
            past.unwrap_or_default()
        )
    }
}

pub(crate) struct Fixture {
    pub(crate) sandbox: Sandbox,
    groups: Vec<&'static str>,
    brokers: [(&'static str, Arc<dyn ClusterAdmin>); 2],
    /// Where the target ended before the present move.
    base: Mutex<Vec<i64>>,
}

impl Fixture {
    /// With these groups on cluster `a`.
    pub(crate) async fn start(groups: impl Into<Vec<&'static str>>) -> Self {
        let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
        sandbox.topic("orders", PARTITIONS, "a").await.unwrap();
        let groups = groups.into();
        for group in &groups {
            sandbox.group(group, "orders").await.unwrap();
            // Longer than a busy machine keeps a member waiting for a processor: each message is counted.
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

    fn broker(&self, cluster: &str) -> &dyn ClusterAdmin {
        &*self.brokers.iter().find(|(name, _)| *name == cluster).unwrap().1
    }

    /// The ends of the topic there.
    pub(crate) fn ends(&self, cluster: &str) -> Vec<i64> {
        let topic = TopicName::new("orders").unwrap();
        let ask = || self.broker(cluster).log_ranges(&topic, TIMEOUT).unwrap();
        tokio::task::block_in_place(ask).iter().map(|log| log.high).collect()
    }

    /// What a group has committed there, by partition.
    pub(crate) fn committed(&self, cluster: &str, group: &str) -> Vec<Option<i64>> {
        let (group, topic) = (GroupName::new(group).unwrap(), TopicName::new("orders").unwrap());
        let ask = || self.broker(cluster).committed(&group, &topic, TIMEOUT).unwrap();
        let mut offsets = vec![None; usize::try_from(PARTITIONS).unwrap()];
        for position in tokio::task::block_in_place(ask) {
            offsets[usize::try_from(position.partition).unwrap()] = Some(position.offset);
        }
        offsets
    }

    /// Replaces what stands at these paths, all at once.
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

    pub(crate) async fn phase(&self, by: Move, phase: &str, round: u64) {
        self.write([(RECORD.to_owned(), by.record(phase, round))]).await;
    }

    /// Lets clients make ready for the target.
    pub(crate) async fn prepare(&self, by: Move) {
        self.begin(by).await;
        self.phase(by, "prepare", 0).await;
        self.prepared(by).await;
    }

    /// Fixes where groups begin on the target, at their own position there or else at its end.
    pub(crate) async fn begin(&self, by: Move) {
        self.phase(by, "init", 0).await;
        let ends = self.ends(by.to);
        self.base.lock().unwrap().clone_from(&ends);
        self.write([(OFFSETS.to_owned(), marks(by, &[], &[], &ends))]).await;
        for group in &self.groups {
            let committed = self.committed(by.to, group);
            let own = committed
                .iter()
                .zip(&ends)
                .map(|(own, end)| own.filter(|_| by.aborted.is_none()).unwrap_or(*end));
            let start: Vec<i64> = own.collect();
            let kind = if self.is_broadcast(group).await { "broadcast" } else { "sdk" };
            let part = format!(
                r#"{{"schema":1,"id":"{}","kind":"{kind}","startAt":{start:?},"fromAt":[],"state":"draining"}}"#,
                by.id()
            );
            self.write([(format!("{RECORD}/g-{group}"), part)]).await;
        }
    }

    /// Waits until all clients are ready for the target.
    pub(crate) async fn prepared(&self, by: Move) {
        self.said(TOPIC, by, AckPhase::Prepare, 0).await;
        for group in &self.groups {
            self.said(&group_path(group), by, AckPhase::Prepare, 0).await;
        }
    }

    /// Has sends held, and goes over to the target when nothing is in flight.
    pub(crate) async fn flip(&self, by: Move) {
        self.phase(by, "fence", 1).await;
        self.go_over(by).await;
    }

    /// Goes over to the target when nothing is in flight.
    pub(crate) async fn go_over(&self, by: Move) {
        self.said(TOPIC, by, AckPhase::Fence, 1).await;
        let drain_to = self.ends(by.from);
        let topic = format!(r#"{{"schema":1,"cluster":"{}"}}"#, by.to);
        let offsets = marks(by, &drain_to, &[], &self.base.lock().unwrap());
        self.write([
            (OFFSETS.to_owned(), offsets),
            (TOPIC.to_owned(), topic),
            (RECORD.to_owned(), by.record("drain", 1)),
        ])
        .await;
    }

    /// Waits until the groups have gone to the target by themselves; those whose members each handle everything are taken
    /// there when all have said that they are done.
    pub(crate) async fn groups_move(&self, by: Move) {
        for group in &self.groups {
            if self.is_broadcast(group).await {
                self.said(&group_path(group), by, AckPhase::Drain, 1).await;
                let node =
                    format!(r#"{{"schema":1,"topic":"orders","cluster":"{}","broadcast":true}}"#, by.to);
                self.write([(group_path(group), node)]).await;
            }
            until(&format!("group {group} moves"), || async { self.cluster_of(group).await == by.to }).await;
        }
    }

    /// Waits until what was left behind is handled, and ends the move.
    pub(crate) async fn close(&self, by: Move) {
        self.phase(by, "closing", 1).await;
        self.end(by).await;
    }

    /// The same when the topic that was left is closed already.
    pub(crate) async fn end(&self, by: Move) {
        let final_to = self.ends(by.from);
        let offsets = marks(by, &final_to, &final_to, &self.base.lock().unwrap());
        self.write([(OFFSETS.to_owned(), offsets)]).await;
        for group in &self.groups {
            if self.is_broadcast(group).await {
                self.said(&group_path(group), by, AckPhase::Closing, 1).await;
                continue;
            }
            until(&format!("group {group} has handled the cluster left behind"), || async {
                let committed = self.committed(by.from, group);
                committed.iter().zip(&final_to).all(|(done, end)| *end == 0 || *done >= Some(*end))
            })
            .await;
        }
        let past = format!(
            r#"{{"schema":1,"moves":[{{"id":"{}","from":"{}","to":"{}","drainTo":{final_to:?},"finalTo":{final_to:?},"baseStart":{:?}}}]}}"#,
            by.id(),
            by.from,
            by.to,
            self.base.lock().unwrap()
        );
        self.write([(format!("{RECORD}/history"), past), (RECORD.to_owned(), by.record("idle", 1))]).await;
    }

    /// Ends the move with the topic where it is.
    pub(crate) async fn abort(&self, by: Move) {
        self.phase(Move { aborted: Some(by.number), ..by }, "idle", 0).await;
    }

    /// A whole move.
    pub(crate) async fn carry(&self, by: Move) {
        self.prepare(by).await;
        self.flip(by).await;
        self.groups_move(by).await;
        self.close(by).await;
    }

    async fn node_of(&self, group: &str) -> GroupMeta {
        let path = group_path(group);
        let node = self.sandbox.registry().read(&path).await.unwrap().unwrap();
        GroupMeta::parse(&path, &node.data).unwrap().unwrap()
    }

    async fn is_broadcast(&self, group: &str) -> bool {
        self.node_of(group).await.broadcast
    }

    /// The cluster that a group's node names.
    pub(crate) async fn cluster_of(&self, group: &str) -> String {
        self.node_of(group).await.cluster.to_string()
    }

    /// Waits until all clients registered there, one at least, have acknowledged this.
    pub(crate) async fn said(&self, path: &str, by: Move, phase: AckPhase, round: u64) {
        let ack = Some(Ack { round: Round { id: by.id(), round }, phase });
        until(&format!("{phase:?} of {} at {path}", by.id()), || async {
            let said = self.registered(path).await;
            !said.is_empty() && said.iter().all(|said| said.ack == ack)
        })
        .await;
    }

    /// What clients registered there say.
    pub(crate) async fn registered(&self, path: &str) -> Vec<RegistrationData> {
        let registry = self.sandbox.registry();
        let mut said = Vec::new();
        for name in registry.children(path).await.unwrap().unwrap_or_default() {
            let node = registry.read(&format!("{path}/{name}")).await.unwrap();
            said.extend(node.and_then(|node| RegistrationData::parse(&node.data)));
        }
        said
    }
}

pub(crate) fn group_path(group: &str) -> String {
    format!("/zms/consumergroup/{group}")
}

fn marks(by: Move, drain_to: &[i64], final_to: &[i64], base_start: &[i64]) -> String {
    format!(
        r#"{{"schema":1,"id":"{}","drainTo":{drain_to:?},"finalTo":{final_to:?},"baseStart":{base_start:?}}}"#,
        by.id()
    )
}

pub(crate) async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
