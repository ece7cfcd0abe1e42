//! How migration nodes are read, and how clients acknowledge them.

use std::sync::Arc;

use zms_core::{
    migration::{
        Ack, AckPhase, AckedRanges, ActiveMigration, Phase, Write, WriteOp, Written,
        registration::{RegistrationData, Role},
    },
    routing::route::Traffic,
};

use super::support::{Operator, Service, Sink, config, group, settle};
use crate::{
    registry::{Fault, port::Registry},
    util::wait::{eventually, eventually_async},
};

const RECORD: &str = "/zms/migration/t";

fn record(phase: &str, round: u64) -> String {
    format!(r#"{{"schema":1,"id":"m1","phase":"{phase}","round":{round},"from":"a","to":"b"}}"#)
}

impl Sink {
    fn moving(&self) -> Arc<ActiveMigration> {
        self.last().moving.clone().expect("a migration was read")
    }

    /// Returns the addresses of the migration's clusters.
    fn specs(&self) -> Vec<String> {
        self.moving().specs.iter().map(|spec| spec.bootstrap.clone()).collect()
    }

    async fn wait_for_phase(&self, phase: &Phase) {
        let is_reached = || self.last().moving.as_ref().is_some_and(|it| it.record.value.phase == *phase);
        eventually(&format!("phase {phase}"), is_reached).await;
    }

    /// Acknowledges the latest route.
    fn acknowledge(&self, phase: AckPhase) -> RegistrationData {
        let ack = Some(Ack::of(&self.moving().record.value, phase));
        let data = RegistrationData { ack, ..RegistrationData::new(Role::Producer) };
        self.writer().acknowledge(self.last().session.unwrap(), data.clone());
        data
    }
}

async fn registrations(operator: &Operator) -> Vec<RegistrationData> {
    let mut registrations = Vec::new();
    for name in operator.children("/zms/topic/t").await {
        let node = operator.0.read(&format!("/zms/topic/t/{name}")).await.unwrap().expect("it was listed");
        registrations.push(RegistrationData::parse(&node.data).expect("ours"));
    }
    registrations
}

async fn wait_for_registration(operator: &Operator, data: &RegistrationData) {
    let is_written = async || registrations(operator).await == [data.clone()];
    eventually_async(&format!("the registration {data:?}"), is_written).await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_reads_the_record_first_and_each_migration_cluster_once() {
    let operator = Operator::with_topic().await;
    operator.put(RECORD, &record("prepare", 0)).await;
    let Service { client, sink, .. } = &operator.service().await;
    let order = [
        "register /zms/topic/t",
        "watch /zms/migration/t",
        "watch /zms/topic/t",
        "watch /zms/cluster/a",
        "watch /zms/cluster/b",
    ];
    assert_eq!(client.calls(), order);
    let moving = sink.moving();
    assert_eq!((moving.record.version, sink.last().session), (0, Some(1)));
    assert_eq!(sink.specs(), ["a:9092", "b:9092"]);

    // Every node that was read is watched.
    for (path, data) in [("/zms/cluster/b", "bootAddr=b2:9092"), (RECORD, &record("fence", 1))] {
        client.forget_calls();
        operator.put(path, data).await;
        eventually(path, || client.calls().len() >= 4).await;
    }
    assert_eq!(sink.specs(), ["a:9092", "b2:9092"]);
    assert!(matches!(&sink.last().traffic, Traffic::Held { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_cutover_between_two_reads_is_not_taken_for_a_manual_switch() {
    for before in ["idle", "init", "prepare"] {
        let operator = Operator::with_topic().await;
        let Service { client, sink, .. } = &operator.service().await;
        client.forget_calls();
        client.stall("/zms/topic/t");
        operator.put(RECORD, &record(before, 0)).await;
        eventually("the record is read", || client.calls().iter().any(|it| it == "watch /zms/topic/t")).await;
        operator.put(RECORD, &record("closing", 0).replace('}', r#","mode":"forced","tail":"a"}"#)).await;
        operator.topic_on("t", "b").await;
        client.release();
        sink.wait_for_phase(&Phase::Closing).await;
        assert_eq!(sink.clusters(), ["a", "b"], "{before}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_nodes_whose_order_does_not_matter_are_read_together() {
    let operator = Operator::with_clusters().await;
    operator.put("/zms/consumergroup/g", "clusterName=a\nbindingTopic=t").await;
    operator.put(RECORD, &record("prepare", 0)).await;
    let client = operator.client();
    let router = client.router(config());
    let mut lease = router.group(&group("g")).await.unwrap();
    // The number of reads that have begun while one does not return.
    let stages = [(RECORD, 1), ("/zms/migration/t/offsets", 5), ("/zms/consumergroup/g", 8)];
    for (round, (stalled, begun)) in (1..).zip(stages) {
        lease.routes.mark_unchanged();
        client.forget_calls();
        client.stall(stalled);
        operator.put(RECORD, &record("fence", round)).await;
        // The virtual clock advances only when every task waits.
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
        assert_eq!(client.calls().len(), begun, "{:?}", client.calls());
        client.release();
        lease.routes.changed().await.unwrap();
    }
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
        "watch /zms/migration/t/r-g",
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
    assert!(moving.marks.is_none(), "an invalid node counts as missing");
    assert_eq!(moving.part.as_ref().unwrap().version, 1);
}

#[tokio::test(start_paused = true)]
async fn an_unusable_migration_cluster_is_skipped() {
    let operator = Operator::with_topic().await;
    operator.put("/zms/cluster/b", "{").await;
    operator.put(RECORD, &record("prepare", 0)).await;
    let Service { sink, .. } = &operator.service().await;
    assert_eq!(sink.specs(), ["a:9092"]);
    operator.put("/zms/cluster/b", "bootAddr=b:9092").await;
    eventually("the cluster", || sink.specs().len() == 2).await;
    operator.put(RECORD, &record("fence", 1)).await;
    sink.wait_for_phase(&Phase::Fence).await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_holds_the_protocol_version_and_then_the_acknowledgement() {
    let operator = Operator::with_topic().await;
    let Service { sink, .. } = &operator.service().await;
    assert_eq!(registrations(&operator).await, [RegistrationData::new(Role::Producer)]);
    operator.put(RECORD, &record("prepare", 0)).await;
    sink.wait_for_phase(&Phase::Prepare).await;
    let ready = sink.acknowledge(AckPhase::Prepare);
    wait_for_registration(&operator, &ready).await;
    operator.put(RECORD, &record("fence", 1)).await;
    sink.wait_for_phase(&Phase::Fence).await;
    let quiet = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &quiet).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_acknowledgement_is_written_after_the_reconnect() {
    let operator = Operator::with_topic().await;
    operator.put(RECORD, &record("fence", 1)).await;
    let Service { client, sink, .. } = &operator.service().await;
    client.inner.disconnect();
    let quiet = sink.acknowledge(AckPhase::Fence);
    settle().await;
    assert_eq!(registrations(&operator).await[0].ack, None);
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
async fn a_failed_acknowledgement_is_repeated_without_its_offset_ranges() {
    let operator = Operator::with_topic().await;
    operator.put(RECORD, &record("fence", 1)).await;
    let Service { client, sink, .. } = &operator.service().await;
    wait_for_registration(&operator, &sink.acknowledge(AckPhase::Prepare)).await;
    let ack = Some(Ack::of(&sink.moving().record.value, AckPhase::Fence));
    let (data, mut ranges) =
        (RegistrationData { ack, ..RegistrationData::new(Role::Producer) }, AckedRanges::default());
    ranges.insert(0, 3..9);
    client.inner.fail_next(Fault::RequestLost);
    sink.writer().acknowledge_with(sink.last().session.unwrap(), &data, &ranges);
    wait_for_registration(&operator, &data).await;
    let name = operator.children("/zms/topic/t").await.remove(0);
    let node = operator.0.read(&format!("/zms/topic/t/{name}")).await.unwrap().unwrap();
    assert_eq!(node.data, data.to_json());
}

#[tokio::test(start_paused = true)]
async fn a_new_session_acknowledges_nothing_before_it_has_read_the_route() {
    let operator = Operator::with_topic().await;
    operator.put(RECORD, &record("fence", 1)).await;
    let Service { client, sink, .. } = &operator.service().await;
    let (before, writer) = (sink.last(), sink.writer());
    let quiet = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &quiet).await;

    client.inner.expire_session();
    wait_for_registration(&operator, &RegistrationData::new(Role::Producer)).await;
    // The record is unchanged, but it is pushed again because this session has not acknowledged it.
    eventually("the view of the new session", || sink.last().session == Some(2)).await;
    assert_eq!(sink.last().moving, before.moving);
    settle().await;
    assert_eq!(registrations(&operator).await[0].ack, None);
    // An acknowledgement from the old session is ignored.
    writer.acknowledge(before.session.unwrap(), quiet.clone());
    settle().await;
    assert_eq!(registrations(&operator).await[0].ack, None);
    let again = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &again).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_registration_is_recreated_with_its_acknowledgement() {
    let operator = Operator::with_topic().await;
    operator.put(RECORD, &record("fence", 1)).await;
    let Service { sink, .. } = &operator.service().await;
    let ready = sink.acknowledge(AckPhase::Prepare);
    wait_for_registration(&operator, &ready).await;
    let name = operator.children("/zms/topic/t").await.remove(0);
    operator.0.unregister(&format!("/zms/topic/t/{name}")).await.unwrap();
    let quiet = sink.acknowledge(AckPhase::Fence);
    wait_for_registration(&operator, &quiet).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_is_atomic_and_triggers_a_reread() {
    let operator = Operator::with_topic().await;
    operator.put(RECORD, &record("fence", 1)).await;
    let Service { client, sink, .. } = &operator.service().await;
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
    sink.wait_for_phase(&Phase::Prepare).await;
    assert_eq!(sink.writer().commit(back(1)).await, Written::Done);
    eventually("a re-read of the record", || sink.moving().record.version == 2).await;
}

#[tokio::test(start_paused = true)]
async fn refresh_waits_for_a_read_that_started_after_it() {
    let operator = Operator::with_topic().await;
    let client = operator.client();
    client.lose_events();
    let Service { router, sink, lease, .. } = Service::start(&client, config()).await.unwrap();
    operator.topic_on("t", "b").await;
    assert!(sink.writer().refresh().await);
    assert_eq!(sink.last().cluster.name.as_str(), "b");

    client.inner.disconnect();
    let writer = sink.writer();
    let refresh = tokio::spawn(async move { writer.refresh().await });
    settle().await;
    assert!(!refresh.is_finished(), "nothing can be read");
    operator.topic_on("t", "a").await;
    client.inner.reconnect();
    assert!(refresh.await.unwrap());
    assert_eq!(sink.last().cluster.name.as_str(), "a");

    client.inner.disconnect();
    let writer = sink.writer();
    let refresh = tokio::spawn(async move { writer.refresh().await });
    settle().await;
    router.close(std::time::Duration::from_secs(1)).await;
    drop((lease, router));
    assert!(!refresh.await.unwrap(), "there will be none");
}
