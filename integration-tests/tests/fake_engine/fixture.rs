//! The fixture for tests on the fake engine.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt;
use tokio::sync::watch;
use zms_core::{
    metadata::{
        ChangeId, ClusterSpec, ConsumeFrom, GroupMeta,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{ActiveMigration, CutoverOffsets, GroupRecord, Record, Versioned},
    routing::route::{GroupRoute, Source},
};
use zms_integration_tests::wait::TIMEOUT;
use zms_sdk::{
    Subscriber, Subscription,
    status::{Counts, PartitionView},
};

use crate::fake::{FakeCluster, FakeEngine};

pub(crate) fn route(cluster: &str) -> GroupRoute {
    GroupRoute {
        group: GroupName::new("billing").unwrap(),
        topic: TopicName::new("orders").unwrap(),
        cluster: Arc::new(ClusterSpec {
            name: ClusterName::new(cluster).unwrap(),
            bootstrap: format!("{cluster}:9092"),
            kafka_id: None,
            properties: BTreeMap::new(),
            secrets: zms_core::metadata::SecretsMark::default(),
            changed: ChangeId(1),
        }),
        consume_from: ConsumeFrom::Earliest,
        broadcast: false,
        suspended: false,
        consumer: BTreeMap::new(),
        moving: None,
        session: None,
        changed: ChangeId(1),
        source: Source::Registry,
    }
}

/// A fake engine, and the route of one group.
pub(crate) struct Fixture {
    pub(crate) engine: Arc<FakeEngine>,
    pub(crate) route: watch::Sender<Arc<GroupRoute>>,
}

impl Fixture {
    /// Creates the engine with one cluster, `a`.
    pub(crate) fn new(partitions: i32) -> (Self, Arc<FakeCluster>) {
        let engine = Arc::new(FakeEngine::default());
        let cluster = engine.cluster("a", partitions);
        (Self { engine, route: watch::Sender::new(Arc::new(route("a"))) }, cluster)
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut GroupRoute)) {
        self.route.send_modify(|route| change(Arc::make_mut(route)));
    }

    pub(crate) fn switch_to(&self, cluster: &str) {
        self.change(|present| present.cluster = route(cluster).cluster);
    }

    /// Tells the subscription that an operator has removed the entry of a former cluster.
    pub(crate) fn remove_cluster(&self, cluster: &str) {
        let removed = vec![ClusterName::new(cluster).unwrap()];
        let moving =
            ActiveMigration { removed, ..ActiveMigration::new(Versioned::new(Record::default(), 1)) };
        self.change(|route| route.moving = Some(Arc::new(moving)));
    }

    /// Waits until a subscription has taken the current route from the channel, which keeps only the latest.
    /// It does not sleep, so that the caller can change the route again before the member's next poll.
    pub(crate) async fn route_received(&self) {
        let received = async {
            while Arc::strong_count(&self.route.borrow()) == 1 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, received).await.expect("a subscription takes the route");
    }

    /// Publishes a migration from `a` to `b` in `phase`, with the group's current entry.
    pub(crate) fn set_migration(&self, phase: &str, marks: &CutoverOffsets) {
        let moving = self.moving(phase, marks);
        self.change(|route| route.moving = Some(Arc::new(moving)));
    }

    /// Like [`set_migration`](Self::set_migration), for a standalone consumer whose route already points to `b`.
    pub(crate) fn set_standalone_migration(&self, phase: &str, marks: &CutoverOffsets) {
        let moving = ActiveMigration { part: None, node: None, ..self.moving(phase, marks) };
        self.change(|present| {
            present.cluster = route("b").cluster;
            present.moving = Some(Arc::new(moving));
        });
    }

    fn moving(&self, phase: &str, marks: &CutoverOffsets) -> ActiveMigration {
        let record = format!(
            r#"{{"schema":1,"id":"{}","phase":"{phase}","mode":"ordered","round":1,"from":"a","to":"b","tail":"a"}}"#,
            marks.id
        );
        let part = format!(
            r#"{{"schema":1,"id":"{}","kind":"sdk","startAt":{:?},"fromAt":[],"state":"draining"}}"#,
            marks.id, marks.base_start
        );
        let cluster = self.route.borrow().cluster.name.clone();
        let node = format!(r#"{{"schema":1,"topic":"orders","cluster":"{cluster}"}}"#);
        ActiveMigration {
            marks: Some(marks.clone()),
            part: Some(Versioned::new(GroupRecord::parse("part", part.as_bytes()).unwrap().unwrap(), 1)),
            node: Some(Versioned::new(GroupMeta::parse("node", node.as_bytes()).unwrap().unwrap(), 1)),
            specs: vec![route("a").cluster, route("b").cluster],
            ..ActiveMigration::new(Versioned::new(
                Record::parse("record", record.as_bytes()).unwrap().unwrap(),
                1,
            ))
        }
    }

    pub(crate) fn subscriber(&self) -> Subscriber {
        let engine = Arc::clone(&self.engine);
        Subscriber::new(GroupName::new("billing").unwrap(), engine, self.route.subscribe())
            .workers(2)
            .commit_interval(Duration::from_millis(20))
            .drain_limit(Duration::from_secs(30))
    }
}

pub(crate) fn counts(subscription: &Subscription) -> Counts {
    subscription.inspect().counts
}

pub(crate) fn partition(subscription: &Subscription, partition: i32) -> PartitionView {
    let found = subscription.inspect().partitions.into_iter().find(|view| view.partition == partition);
    found.unwrap_or_else(|| panic!("partition {partition} is not held"))
}

/// Starts a subscription. Its route is already known, so the future is ready at once.
pub(crate) fn now<T>(begin: impl Future<Output = T>) -> T {
    begin.now_or_never().expect("nothing to wait for")
}
