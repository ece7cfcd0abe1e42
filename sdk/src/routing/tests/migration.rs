//! How migration nodes are read, and how clients acknowledge them.

use std::sync::Arc;

use tokio::sync::watch;
use zms_core::{
    migration::{
        Ack, AckPhase, ActiveMigration, Phase, Write, WriteOp, Written,
        registration::{RegistrationData, Role},
    },
    routing::route::{TopicRoute, Traffic},
};

use super::support::{Operator, config, eventually, group, settle, topic};
use crate::{
    registry::{
        Fault,
        port::{BoxFuture, Registry},
    },
    routing::{MigrationWriter, sink::TopicSink},
};

const RECORD: &str = "/zms/migration/t";

fn record(phase: &str, round: u64) -> String {
    format!(r#"{{"schema":1,"id":"m1","phase":"{phase}","round":{round},"from":"a","to":"b"}}"#)
}

/// A producer that stores its latest route and acknowledges it on request.
struct AckingSink {
    heard: watch::Sender<Option<Heard>>,
}

type Heard = (Arc<TopicRoute>, Arc<dyn MigrationWriter>);

impl AckingSink {
    fn new() -> Arc<Self> {
        Arc::new(Self { heard: watch::Sender::new(None) })
    }

    fn route(&self) -> Arc<TopicRoute> {
        Arc::clone(&self.heard.borrow().as_ref().expect("a route was adopted").0)
    }

    fn moving(&self) -> Arc<ActiveMigration> {
        self.route().moving.clone().expect("a migration was read")
    }

    /// Returns the addresses of the migration's clusters.
    fn specs(&self) -> Vec<String> {
        self.moving().specs.iter().map(|spec| spec.bootstrap.clone()).collect()
    }

    fn writer(&self) -> Arc<dyn MigrationWriter> {
        Arc::clone(&self.heard.borrow().as_ref().expect("a route was adopted").1)
    }

    async fn hears(&self, phase: &Phase) {
        let heard = || {
            let heard = self.heard.borrow();
            let moving = heard.as_ref().and_then(|(route, _)| route.moving.clone());
            moving.is_some_and(|moving| moving.record.value.phase == *phase)
        };
        eventually(&format!("phase {phase}"), heard).await;
    }

    /// Acknowledges the latest route.
    fn acknowledge(&self, phase: AckPhase) -> RegistrationData {
        let ack = Some(Ack::of(&self.moving().record.value, phase));
        let data = RegistrationData { ack, ..RegistrationData::new(Role::Producer) };
        self.writer().acknowledge(self.route().session.unwrap(), data.clone());
        data
    }
}

impl TopicSink for AckingSink {
    fn adopt(self: Arc<Self>, _: Arc<TopicRoute>) -> BoxFuture<'static, ()> {
        unreachable!("it answers")
    }

    fn adopt_with_writer(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        writer: Arc<dyn MigrationWriter>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.heard.send_replace(Some((route, writer)));
        })
    }
}

async fn said(operator: &Operator) -> Vec<RegistrationData> {
    let mut said = Vec::new();
    for name in operator.children("/zms/topic/t").await {
        let node = operator.0.read(&format!("/zms/topic/t/{name}")).await.unwrap().expect("it was listed");
        said.push(RegistrationData::parse(&node.data).expect("ours"));
    }
    said
}

async fn wait_for_registration(operator: &Operator, data: &RegistrationData) {
    let wait = async {
        while said(operator).await != [data.clone()] {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(super::support::LIMIT, wait).await;
    assert!(waited.is_ok(), "never said: {data:?}");
}

#[tokio::test(start_paused = true)]
async fn a_topic_reads_the_record_first_and_each_migration_cluster_once() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("prepare", 0)).await;
    let client = operator.client();
    let sink = AckingSink::new();
    let _lease = client.router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    let order = [
        "register /zms/topic/t",
        "watch /zms/migration/t",
        "watch /zms/topic/t",
        "watch /zms/cluster/a",
        "watch /zms/cluster/b",
    ];
    assert_eq!(client.calls(), order);
    let moving = sink.moving();
    assert_eq!((moving.record.version, sink.route().session), (0, Some(1)));
    assert_eq!(sink.specs(), ["a:9092", "b:9092"]);

    // Every node that was read is watched.
    for (path, data) in [("/zms/cluster/b", "bootAddr=b2:9092"), (RECORD, &record("fence", 1))] {
        client.forget_calls();
        operator.put(path, data).await;
        eventually(path, || client.calls().len() >= 4).await;
    }
    assert_eq!(sink.specs(), ["a:9092", "b2:9092"]);
    assert!(matches!(&sink.route().traffic, Traffic::Held { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_group_reads_its_migration_nodes_before_its_own() {
    let operator = Operator::with_clusters().await;
    operator.put("/zms/consumergroup/g", "clusterName=a\nbindingTopic=t").await;
    operator.put(RECORD, &record("drain", 1)).await;
    operator.put("/zms/migration/t/offsets", r#"{"schema":1,"id":"m1","drainTo":[7]}"#).await;
    let part = r#"{"schema":1,"id":"m1","kind":"sdk","startAt":[3],"fromAt":[null],"state":"draining"}"#;
    operator.put("/zms/migration/t/g-g", part).await;
    let client = operator.client();
    let router = client.router(config());
    let mut lease = router.group(&group("g")).await.unwrap();
    let order = [
        "watch /zms/migration/t",
        "watch /zms/migration/t/offsets",
        "watch /zms/migration/t/history",
        "watch /zms/migration/t/g-g",
        "watch /zms/consumergroup/g",
        "watch /zms/cluster/a",
        "watch /zms/cluster/b",
    ];
    assert_eq!(client.calls()[2..], order);
    let moving = lease.routes.borrow_and_update().moving.clone().expect("a migration");
    assert_eq!(moving.marks.as_ref().unwrap().drain_to, [7]);
    assert_eq!(moving.part.as_ref().unwrap().value.start_at, [3]);
    assert_eq!(moving.node.as_ref().unwrap().version, 0);
    assert!(moving.history.is_none());

    let moved = part.replace("draining", "moved");
    for (path, data) in [("/zms/migration/t/offsets", "{"), ("/zms/migration/t/g-g", &moved)] {
        operator.put(path, data).await;
        lease.routes.changed().await.unwrap();
    }
    let moving = lease.routes.borrow_and_update().moving.clone().expect("a migration");
    assert!(moving.marks.is_none(), "what is not understood counts as missing, and stops nothing");
    assert_eq!(moving.part.as_ref().unwrap().version, 1);
}

#[tokio::test(start_paused = true)]
async fn an_unusable_migration_cluster_is_skipped() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put("/zms/cluster/b", "{").await;
    operator.put(RECORD, &record("prepare", 0)).await;
    let sink = AckingSink::new();
    let _lease = operator.client().router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    assert_eq!(sink.specs(), ["a:9092"]);
    operator.put("/zms/cluster/b", "bootAddr=b:9092").await;
    eventually("the cluster", || sink.specs().len() == 2).await;
    operator.put(RECORD, &record("fence", 1)).await;
    sink.hears(&Phase::Fence).await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_holds_the_protocol_version_and_then_the_acknowledgement() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    let sink = AckingSink::new();
    let _lease = operator.client().router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    assert_eq!(said(&operator).await, [RegistrationData::new(Role::Producer)]);
    operator.put(RECORD, &record("prepare", 0)).await;
    sink.hears(&Phase::Prepare).await;
    let ready = sink.acknowledge(AckPhase::Prepare);
    wait_for_registration(&operator, &ready).await;
    operator.put(RECORD, &record("fence", 1)).await;
    sink.hears(&Phase::Fence).await;
    let quiet = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &quiet).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_acknowledgement_is_written_after_the_reconnect() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let client = operator.client();
    let sink = AckingSink::new();
    let _lease = client.router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    client.inner.disconnect();
    let quiet = sink.acknowledge(AckPhase::Fence);
    settle().await;
    assert_eq!(said(&operator).await[0].ack, None);
    client.inner.reconnect();
    wait_for_registration(&operator, &quiet).await;

    for fault in [Fault::RequestLost, Fault::AnswerLost] {
        client.inner.fail_next(fault);
        let ready = sink.acknowledge(AckPhase::Prepare);
        wait_for_registration(&operator, &ready).await;
        client.inner.fail_next(fault);
        let quiet = sink.acknowledge(AckPhase::Fence);
        wait_for_registration(&operator, &quiet).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_session_acknowledges_nothing_before_it_has_read_the_route() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let client = operator.client();
    let sink = AckingSink::new();
    let _lease = client.router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    let (before, writer) = (sink.route(), sink.writer());
    let quiet = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &quiet).await;

    client.inner.expire_session();
    wait_for_registration(&operator, &RegistrationData::new(Role::Producer)).await;
    // The record is unchanged, but it is pushed again because this session has not acknowledged it.
    eventually("the view of the new session", || sink.route().session == Some(2)).await;
    assert_eq!(sink.route().moving, before.moving);
    settle().await;
    assert_eq!(said(&operator).await[0].ack, None);
    // An acknowledgement from the old session is ignored.
    writer.acknowledge(before.session.unwrap(), quiet.clone());
    settle().await;
    assert_eq!(said(&operator).await[0].ack, None);
    let again = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &again).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_registration_is_recreated_with_its_acknowledgement() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let sink = AckingSink::new();
    let _lease = operator.client().router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    let ready = sink.acknowledge(AckPhase::Prepare);
    wait_for_registration(&operator, &ready).await;
    let name = operator.children("/zms/topic/t").await.remove(0);
    operator.0.unregister(&format!("/zms/topic/t/{name}")).await.unwrap();
    let quiet = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &quiet).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_is_atomic_and_triggers_a_reread() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let client = operator.client();
    let sink = AckingSink::new();
    let _lease = client.router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    let back = |version| Write {
        purpose: "end the round".to_owned(),
        ops: vec![
            WriteOp::Check { path: "/zms/topic/t".to_owned(), version: 0 },
            WriteOp::Set { path: RECORD.to_owned(), data: record("prepare", 1).into(), version },
        ],
    };
    assert_eq!(sink.writer().commit(back(7)).await, Written::Refused);
    client.inner.disconnect();
    assert_eq!(sink.writer().commit(back(0)).await, Written::Unknown);
    client.inner.reconnect();
    settle().await;
    client.inner.fail_next(Fault::AnswerLost);
    assert_eq!(sink.writer().commit(back(0)).await, Written::Unknown);
    sink.hears(&Phase::Prepare).await;
    assert_eq!(sink.writer().commit(back(1)).await, Written::Done);
    eventually("the record read again", || sink.moving().record.version == 2).await;
}

#[tokio::test(start_paused = true)]
async fn refresh_waits_for_a_read_that_started_after_it() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    let client = operator.client();
    client.lose_events();
    let router = client.router(config());
    let sink = AckingSink::new();
    let lease = router.topic(&topic("t"), sink.clone()).await.unwrap();
    operator.topic_on("t", "b").await;
    assert!(sink.writer().refresh().await);
    assert_eq!(sink.route().cluster.name.as_str(), "b");

    client.inner.disconnect();
    let writer = sink.writer();
    let look = tokio::spawn(async move { writer.refresh().await });
    settle().await;
    assert!(!look.is_finished(), "nothing can be read");
    operator.topic_on("t", "a").await;
    client.inner.reconnect();
    assert!(look.await.unwrap());
    assert_eq!(sink.route().cluster.name.as_str(), "a");

    client.inner.disconnect();
    let writer = sink.writer();
    let look = tokio::spawn(async move { writer.refresh().await });
    settle().await;
    router.close(std::time::Duration::from_secs(1)).await;
    drop((lease, router));
    assert!(!look.await.unwrap(), "there will be none");
}
