//! Four members with four workers each share 16 partitions. The assignor gives members that start together
//! strides such as 0, 4, 8, 12, which `partition % workers` alone would map to a single worker.

use futures_util::future::join_all;
use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::recorder::Recorder;
use zms_integration_tests::wait::eventually;
use zms_sdk::Message;

const MESSAGES: i64 = 200;

#[tokio::test(flavor = "multi_thread")]
async fn all_workers_run_with_and_without_stealing() {
    let deployment = Deployment::shared().await;
    tokio::join!(check_concurrency(&deployment, false), check_concurrency(&deployment, true));
}

async fn check_concurrency(deployment: &Deployment, stealing: bool) {
    let topic = deployment.add_topic("stealing", 16).await;
    let group = deployment.add_group(&topic).await;
    let services = join_all(["m0", "m1", "m2", "m3"].map(|name| deployment.open(name))).await;
    let handled = Recorder::new();
    handled.hold_all();
    let mut members = Vec::new();
    for zms in &services {
        members.push(handled.attach(zms.subscribe(group.as_str()).workers(4).work_stealing(stealing)).await);
    }
    eventually("each member has 4 partitions", || {
        members.iter().all(|it| it.inspect().partitions.len() == 4)
    })
    .await;
    let messages = (0..16).flat_map(|p| (0..MESSAGES).map(move |_| Message::new("paid").partition(p)));
    assert!(services[0].send_batch(topic.as_str(), messages.collect()).await.iter().all(Result::is_ok));

    let partitions = || members.iter().flat_map(|member| member.inspect().partitions);
    eventually("every partition has messages", || partitions().all(|it| it.queued_messages > 0)).await;
    eventually("all workers are busy", || handled.count() == 16).await;

    handled.release_all();
    eventually("all is handled", || partitions().all(|it| it.position == Some(MESSAGES))).await;
    for partition in 0..16 {
        assert_eq!(handled.started(partition), (0..MESSAGES).collect::<Vec<_>>());
    }
    for closed in join_all(services.iter().map(|zms| zms.close(CLOSE_TIMEOUT))).await {
        closed.unwrap();
    }
}
