//! The move beside the route: what is read of it, in which order, and what a client says about it.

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

/// A producer that keeps what it is told last and answers when the test says so.
struct Answering {
    heard: watch::Sender<Option<Heard>>,
}

type Heard = (Arc<TopicRoute>, Arc<dyn MigrationWriter>);

impl Answering {
    fn new() -> Arc<Self> {
        Arc::new(Self { heard: watch::Sender::new(None) })
    }

    fn route(&self) -> Arc<TopicRoute> {
        Arc::clone(&self.heard.borrow().as_ref().expect("a route was adopted").0)
    }

    fn moving(&self) -> Arc<ActiveMigration> {
        self.route().moving.clone().expect("a move was read")
    }

    /// Addresses of the clusters that the move is about.
    fn specs(&self) -> Vec<String> {
        self.moving().specs.iter().map(|spec| spec.bootstrap.clone()).collect()
    }

    fn voice(&self) -> Arc<dyn MigrationWriter> {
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

    /// Answers what it was told last.
    fn acknowledge(&self, phase: AckPhase) -> RegistrationData {
        let ack = Some(Ack::of(&self.moving().record.value, phase));
        let data = RegistrationData { ack, ..RegistrationData::new(Role::Producer) };
        self.voice().acknowledge(self.route().session.unwrap(), data.clone());
        data
    }
}

impl TopicSink for Answering {
    fn adopt(self: Arc<Self>, _: Arc<TopicRoute>) -> BoxFuture<'static, ()> {
        unreachable!("it answers")
    }

    fn adopt_with(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        voice: Arc<dyn MigrationWriter>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.heard.send_replace(Some((route, voice)));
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

async fn says(operator: &Operator, data: &RegistrationData) {
    let wait = async {
        while said(operator).await != [data.clone()] {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(super::support::LIMIT, wait).await;
    assert!(waited.is_ok(), "never said: {data:?}");
}

#[tokio::test(start_paused = true)]
async fn a_topic_reads_the_record_before_its_node_and_all_clusters_of_the_move_once() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("prepare", 0)).await;
    let client = operator.client();
    let sink = Answering::new();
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

    // Every node that it rests on is watched.
    for (path, data) in [("/zms/cluster/b", "bootAddr=b2:9092"), (RECORD, &record("fence", 1))] {
        client.forget_calls();
        operator.put(path, data).await;
        eventually(path, || client.calls().len() >= 4).await;
    }
    assert_eq!(sink.specs(), ["a:9092", "b2:9092"]);
    assert!(matches!(&sink.route().traffic, Traffic::Held { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_group_reads_what_the_move_has_fixed_for_it_before_its_node() {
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
    let moving = lease.routes.borrow_and_update().moving.clone().expect("a move");
    assert_eq!(moving.marks.as_ref().unwrap().drain_to, [7]);
    assert_eq!(moving.part.as_ref().unwrap().value.start_at, [3]);
    assert_eq!(moving.node.as_ref().unwrap().version, 0);
    assert!(moving.history.is_none());

    let moved = part.replace("draining", "moved");
    for (path, data) in [("/zms/migration/t/offsets", "{"), ("/zms/migration/t/g-g", &moved)] {
        operator.put(path, data).await;
        lease.routes.changed().await.unwrap();
    }
    let moving = lease.routes.borrow_and_update().moving.clone().expect("a move");
    assert!(moving.marks.is_none(), "what is not understood counts as missing, and stops nothing");
    assert_eq!(moving.part.as_ref().unwrap().version, 1);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_the_move_that_cannot_be_used_stops_nothing_else() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put("/zms/cluster/b", "{").await;
    operator.put(RECORD, &record("prepare", 0)).await;
    let sink = Answering::new();
    let _lease = operator.client().router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    assert_eq!(sink.specs(), ["a:9092"]);
    operator.put("/zms/cluster/b", "bootAddr=b:9092").await;
    eventually("the cluster", || sink.specs().len() == 2).await;
    operator.put(RECORD, &record("fence", 1)).await;
    sink.hears(&Phase::Fence).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_says_what_it_speaks_and_then_what_it_acknowledges() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    let sink = Answering::new();
    let _lease = operator.client().router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    assert_eq!(said(&operator).await, [RegistrationData::new(Role::Producer)]);
    operator.put(RECORD, &record("prepare", 0)).await;
    sink.hears(&Phase::Prepare).await;
    let ready = sink.acknowledge(AckPhase::Prepare);
    says(&operator, &ready).await;
    operator.put(RECORD, &record("fence", 1)).await;
    sink.hears(&Phase::Fence).await;
    let quiet = sink.acknowledge(AckPhase::Fence);
    says(&operator, &quiet).await;
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_that_was_not_written_is_written_after_the_reconnect() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let client = operator.client();
    let sink = Answering::new();
    let _lease = client.router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    client.inner.disconnect();
    let quiet = sink.acknowledge(AckPhase::Fence);
    settle().await;
    assert_eq!(said(&operator).await[0].ack, None);
    client.inner.reconnect();
    says(&operator, &quiet).await;

    for fault in [Fault::RequestLost, Fault::AnswerLost] {
        client.inner.fail_next(fault);
        let ready = sink.acknowledge(AckPhase::Prepare);
        says(&operator, &ready).await;
        client.inner.fail_next(fault);
        let quiet = sink.acknowledge(AckPhase::Fence);
        says(&operator, &quiet).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_session_says_nothing_before_its_view_was_read_and_answered() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let client = operator.client();
    let sink = Answering::new();
    let _lease = client.router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    let (before, voice) = (sink.route(), sink.voice());
    let quiet = sink.acknowledge(AckPhase::Fence);
    says(&operator, &quiet).await;

    client.inner.expire_session();
    says(&operator, &RegistrationData::new(Role::Producer)).await;
    // The same record, and yet told again: in this session nobody has answered it.
    eventually("the view of the new session", || sink.route().session == Some(2)).await;
    assert_eq!(sink.route().moving, before.moving);
    settle().await;
    assert_eq!(said(&operator).await[0].ack, None);
    // What still belongs to the old session comes too late.
    voice.acknowledge(before.session.unwrap(), quiet.clone());
    settle().await;
    assert_eq!(said(&operator).await[0].ack, None);
    let again = sink.acknowledge(AckPhase::Fence);
    says(&operator, &again).await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_deleted_by_somebody_is_made_again_with_what_it_said() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let sink = Answering::new();
    let _lease = operator.client().router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    let ready = sink.acknowledge(AckPhase::Prepare);
    says(&operator, &ready).await;
    let name = operator.children("/zms/topic/t").await.remove(0);
    operator.0.unregister(&format!("/zms/topic/t/{name}")).await.unwrap();
    let quiet = sink.acknowledge(AckPhase::Fence);
    says(&operator, &quiet).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_effect_as_a_whole_or_not_and_everything_is_read_again() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    operator.put(RECORD, &record("fence", 1)).await;
    let client = operator.client();
    let sink = Answering::new();
    let _lease = client.router(config()).topic(&topic("t"), sink.clone()).await.unwrap();
    let back = |version| Write {
        purpose: "end the round".to_owned(),
        ops: vec![
            WriteOp::Check { path: "/zms/topic/t".to_owned(), version: 0 },
            WriteOp::Set { path: RECORD.to_owned(), data: record("prepare", 1).into(), version },
        ],
    };
    assert_eq!(sink.voice().commit(back(7)).await, Written::Refused);
    client.inner.disconnect();
    assert_eq!(sink.voice().commit(back(0)).await, Written::Unknown);
    client.inner.reconnect();
    settle().await;
    client.inner.fail_next(Fault::AnswerLost);
    assert_eq!(sink.voice().commit(back(0)).await, Written::Unknown);
    sink.hears(&Phase::Prepare).await;
    assert_eq!(sink.voice().commit(back(1)).await, Written::Done);
    eventually("the record read again", || sink.moving().record.version == 2).await;
}

#[tokio::test(start_paused = true)]
async fn one_who_looks_again_has_a_view_read_after_that() {
    let operator = Operator::with_clusters().await;
    operator.topic_on("t", "a").await;
    let client = operator.client();
    client.lose_events();
    let router = client.router(config());
    let sink = Answering::new();
    let lease = router.topic(&topic("t"), sink.clone()).await.unwrap();
    operator.topic_on("t", "b").await;
    assert!(sink.voice().refresh().await);
    assert_eq!(sink.route().cluster.name.as_str(), "b");

    client.inner.disconnect();
    let voice = sink.voice();
    let look = tokio::spawn(async move { voice.refresh().await });
    settle().await;
    assert!(!look.is_finished(), "nothing can be read");
    operator.topic_on("t", "a").await;
    client.inner.reconnect();
    assert!(look.await.unwrap());
    assert_eq!(sink.route().cluster.name.as_str(), "a");

    client.inner.disconnect();
    let voice = sink.voice();
    let look = tokio::spawn(async move { voice.refresh().await });
    settle().await;
    router.close(std::time::Duration::from_secs(1)).await;
    drop((lease, router));
    assert!(!look.await.unwrap(), "there will be none");
}
