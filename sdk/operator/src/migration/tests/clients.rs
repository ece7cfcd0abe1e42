//! Minimal clients that follow the migration protocol.

use zms_core::migration::{
    Ack, AckPhase, Commit, CutoverOffsets, GroupRecord, Record,
    registration::{RegistrationData, Role},
};

use super::*;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs a producer of `orders` that acknowledges every phase, until it is dropped.
pub(super) fn producer(deployment: &Deployment, name: &str) -> Client {
    gated_producer(deployment, name, || true)
}

/// Like [`producer`], but keeps the migration in `fence` until `may_pause` returns `true`.
///
/// Otherwise the phase can begin and end at one instant of the paused clock, where no poll sees it.
pub(super) fn gated_producer(
    deployment: &Deployment,
    name: &str,
    may_pause: impl Fn() -> bool + Send + 'static,
) -> Client {
    let (registry, topic) = (deployment.registry.connect(), topic("orders"));
    let path = format!("{}/{name}", path::topic(&topic));
    Client(tokio::spawn(async move {
        loop {
            let record = record(&registry, &topic).await;
            let is_pausing = may_pause();
            let phase = record.as_ref().and_then(|record| match record.phase {
                Phase::Prepare => Some(AckPhase::Prepare),
                Phase::Fence if is_pausing => Some(AckPhase::Fence),
                Phase::Settle => Some(AckPhase::Settle),
                _ => None,
            });
            let ack = record.zip(phase).map(|(record, phase)| Ack::of(&record, phase));
            publish(&registry, &path, Role::Producer, ack).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }))
}

/// Runs a consumer of `billing` that consumes everything instantly, until it is dropped.
pub(super) fn member(deployment: &Deployment) -> Client {
    let (registry, brokers) = (deployment.registry.connect(), deployment.brokers.clone());
    let (topic, group) = (topic("orders"), group("billing"));
    let path = format!("{}/member", path::group(&group));
    Client(tokio::spawn(async move {
        loop {
            let record = record(&registry, &topic).await;
            if let Some(record) = &record {
                handle(&registry, &brokers, record).await;
            }
            let ready = record.filter(|record| record.phase == Phase::Prepare);
            publish(&registry, &path, Role::Member, ready.map(|record| Ack::of(&record, AckPhase::Prepare)))
                .await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }))
}

pub(super) struct Client(tokio::task::JoinHandle<()>);

impl Drop for Client {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn record(registry: &MemoryRegistry, topic: &TopicName) -> Option<Record> {
    let path = path::migration(topic);
    Record::parse(&path, &registry.read(&path).await.ok()??.data).unwrap()
}

async fn publish(registry: &MemoryRegistry, path: &str, role: Role, ack: Option<Ack>) {
    let data = RegistrationData { ack, ..RegistrationData::new(role) };
    registry.register(path, data.to_json().into()).await.unwrap();
}

/// Commits the start offsets on the target, and the cutover or final offsets on the source.
async fn handle(registry: &MemoryRegistry, brokers: &Brokers, record: &Record) {
    let (topic, group) = (topic("orders"), group("billing"));
    let (Some(from), Some(to)) = (&record.from, &record.to) else { return };
    let group_record = path::migration_group(&topic, &group);
    if record.phase == Phase::Prepare
        && let Some(node) = registry.read(&group_record).await.unwrap()
    {
        let group_record = GroupRecord::parse(&group_record, &node.data).unwrap().unwrap();
        commit(brokers, to, &group_record.start_at);
    }
    let offsets = path::migration_offsets(&topic);
    if let Some(node) = registry.read(&offsets).await.unwrap() {
        let offsets = CutoverOffsets::parse(&offsets, &node.data).unwrap().unwrap();
        for offsets in [offsets.drain_to, offsets.final_to].iter().filter(|offsets| !offsets.is_empty()) {
            commit(brokers, from, offsets);
        }
    }
}

pub(super) fn commit(brokers: &Brokers, cluster: &ClusterName, offsets: &[i64]) {
    let commits = offsets.iter().map(|offset| Some(Commit { offset: *offset, tag: None })).collect();
    brokers.change(cluster, &topic("orders"), |topic| topic.commits.insert(group("billing"), commits));
}
