//! Problems that a service learns of through its log and `Zms::health`.

use std::{sync::Arc, time::Duration};

use tracing::Level;
use zms_sdk::{
    ClusterName, GroupName, TopicName, Zms,
    admin::{Admin, Format},
    registry::MemoryRegistry,
};

use crate::{
    common::Log,
    fake::{Event, FakeCluster},
    rig::{LIMIT, Rig, Script, until},
};

/// Connects a handle with one registered group. All tests share the log, so each needs its own group name.
async fn connect(group: &str, partitions: i32) -> (Zms, Arc<FakeCluster>) {
    let (rig, cluster) = Rig::new(partitions);
    let registry = MemoryRegistry::new().shared();
    let admin = Admin::new(Arc::clone(&registry));
    let (name, topic) = (ClusterName::new("a").unwrap(), TopicName::new("orders").unwrap());
    admin.add_cluster(&name, Format::Json, |meta| meta.bootstrap = "127.0.0.1:1".into()).await.unwrap();
    admin.add_topic(&topic, Format::Json, &name, |_| ()).await.unwrap();
    admin.add_group(&GroupName::new(group).unwrap(), Format::Json, &topic, |_| ()).await.unwrap();
    let builder = Zms::builder().registry(registry).engine(rig.engine).without_statistics();
    (builder.connect().await.unwrap(), cluster)
}

#[tokio::test]
async fn idle_workers_and_a_stuck_handler_are_each_logged_once() {
    let log = Log::at(Level::WARN);
    let (zms, cluster) = connect("strided", 16).await;
    let (cluster, script) = (cluster.scripted(), Script::new());
    script.hold(4, 0);
    cluster.fill(4, 1);
    let calls = Arc::clone(&script);
    let subscriber = zms.subscribe("strided").workers(4).stuck_after(Duration::from_millis(300));
    let sub = subscriber.handle_blocking(move |message| calls.call_blocking(&message)).await.unwrap();
    until("the consumer is open", || !cluster.state().members.is_empty()).await;
    cluster.tell(0, Event::Assign(vec![0, 4, 8, 12]));

    let stuck = "group=strided partition=4 offset=0";
    until("the stuck handler is logged", || log.lines(stuck) > 0).await;
    script.release(4, 0);
    sub.shutdown(LIMIT).await.unwrap();
    assert_eq!(log.lines(stuck), 1);
    assert_eq!(log.lines("ZMS_CONSUMER_WORK_STEALING=true group=strided partitions=[0, 4, 8, 12]"), 1);
}
