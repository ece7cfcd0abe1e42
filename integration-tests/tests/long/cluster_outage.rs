//! A manual switch away from a cluster that is down.

use std::time::{Duration, Instant};

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::services::{KafkaCluster, Shared};
use zms_integration_tests::wait::eventually;
use zms_sdk::ClusterName;
use zms_sdk::admin::Safety;
use zms_sdk::producer::ProducerOptions;
use zms_sdk::status::PauseReason;

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(40);
/// Disables the switch timeout, so that members leave only because the cluster is unreachable.
const NEVER: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn clients_leave_a_dead_cluster_and_handle_its_backlog_later() {
    let (shared, dying) =
        tokio::task::spawn_blocking(|| (Shared::get(), KafkaCluster::start(1).unwrap())).await.unwrap();
    let deployment = Deployment::on(shared.zookeeper(), &[("a", &dying), ("b", shared.b())]).await;
    let workload =
        Workload::start(&deployment, 4, &[Check::NoLoss, Check::AtLeastOnce, Check::PartitionOrder]).await;
    let short =
        ProducerOptions::new().property("message.timeout.ms", &DELIVERY_TIMEOUT.as_millis().to_string());
    let short = short.property("request.timeout.ms", "3000");
    let sending = deployment.builder("producer").producer(short).connect().await.unwrap();
    let handles = [deployment.open("member-1").await, deployment.open("member-2").await, sending];
    let options =
        |s: zms_sdk::Subscriber| s.workers(4).switch_limit(NEVER).unreachable_limit(Duration::from_secs(5));
    let members =
        [workload.member_with(&handles[0], options).await, workload.member_with(&handles[1], options).await];
    let producer = workload.producer("steady", &handles[2]).await;
    eventually("messages are handled on a", || workload.handled().on("a") > 100).await;

    // Build a backlog on `a`: acknowledged, but not handled.
    let suspend = |group: &mut zms_sdk::admin::GroupMeta| group.suspend = true;
    deployment.admin().set_group(workload.group(), Safety::Checked, suspend).await.unwrap();
    let is_suspended = |member: &zms_sdk::Subscription| {
        member.inspect().partitions.iter().all(|it| it.paused == Some(PauseReason::Suspended))
    };
    eventually("both members are suspended", || members.iter().all(is_suspended)).await;
    let may_be_fetched = producer.sent().started;
    eventually("a backlog builds up", || producer.sent().acknowledged() > may_be_fetched + 100).await;
    let before = workload.committed("a").await;
    dying.kill();
    let on_a = producer.sent();
    eventually("sends are stuck", || producer.sent().started > on_a.acknowledged() + 50).await;

    deployment.set_topic_cluster(workload.topic(), "b").await;
    let changed = Instant::now();
    eventually("a send arrives on b", || producer.sent().by_cluster.contains_key("b")).await;
    let first_send = changed.elapsed();
    let b = ClusterName::new("b").unwrap();
    let follow = |group: &mut zms_sdk::admin::GroupMeta| {
        (group.suspend, group.cluster) = (false, b.clone());
    };
    deployment.admin().set_group(workload.group(), Safety::Forced, follow).await.unwrap();
    let is_waiting =
        || members.iter().all(|member| format!("{:?}", member.health()).contains("does not respond"));
    eventually("both members report that they wait for a", is_waiting).await;
    assert_eq!(workload.handled().on("b"), 0);
    deployment.admin().give_up_former_clusters(workload.group()).await.unwrap();
    let changed = Instant::now();
    eventually("messages are handled on b", || workload.handled().on("b") > 100).await;
    let first_handled = changed.elapsed();
    println!(
        "first send on b {first_send:?} after the change, handlers there {first_handled:?} after theirs"
    );
    assert!(first_send < DELIVERY_TIMEOUT, "{first_send:?}: sends waited for those stuck on a");
    let gave_up = || members.iter().all(|member| member.inspect().counts.forced_switches == 1);
    eventually("both members have abandoned a", gave_up).await;

    // The delivery timeout fails the records in flight to `a`.
    let sent = producer.finish().await;
    let stats = handles[2].status().sends;
    println!(
        "{} acknowledged, {} without: {:?}",
        sent.acknowledged(),
        sent.failed.len(),
        sent.failed.first()
    );
    println!("{stats:?}");
    assert!(sent.failed.iter().all(|error| error.contains("cluster a")), "{:?}", sent.failed);
    assert_eq!((stats.late_switches, stats.held), (1, 0), "{stats:?}");
    assert_eq!(stats.left_behind, sent.failed.len() as u64, "only what was in flight to a has failed");
    eventually("everything on b is handled", || workload.handled().on("b") == sent.by_cluster["b"]).await;
    let backlog = workload.guarantees().outstanding();
    assert!(backlog > 0, "the backlog on a remains");

    let back = dying.clone();
    tokio::task::spawn_blocking(move || back.restart().unwrap()).await.unwrap();
    let after = workload.committed("a").await;
    for (partition, earlier) in &before {
        let offset = after.get(partition).copied().unwrap_or_default();
        assert!(offset >= *earlier, "partition {partition}: {offset} after {earlier}");
    }
    assert_eq!(workload.guarantees().outstanding(), backlog, "a is not read while the group is routed to b");
    deployment.set_group_cluster(workload.group(), "a").await;
    workload.until_all_handled().await;
    println!("a is back: offsets were {before:?}, now {after:?}; handled its backlog of {backlog}");
    for zms in &handles {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    workload.assert_holds();
}
