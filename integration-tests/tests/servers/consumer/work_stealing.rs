//! Four members with four workers each share 16 partitions. The assignor gives members that start together strides
//! such as 0, 4, 8, 12, which `partition % workers` maps to a single worker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::wait::eventually;
use zms_sdk::{Delivery, Message, Subscription};

const MESSAGES: i64 = 200;

#[tokio::test(flavor = "multi_thread")]
async fn all_workers_run_with_stealing_and_only_the_mapped_ones_without() {
    let deployment = Deployment::shared().await;
    tokio::join!(check_concurrency(&deployment, false), check_concurrency(&deployment, true));
}

async fn check_concurrency(deployment: &Deployment, stealing: bool) {
    let topic = deployment.topic("stealing", 16).await;
    let group = deployment.group(&topic).await;
    let services = join_all(["m0", "m1", "m2", "m3"].map(|name| deployment.open(name))).await;
    let started = Arc::new(Mutex::new(BTreeMap::<i32, Vec<i64>>::new()));
    let (release, released) = tokio::sync::watch::channel(false);
    let mut members = Vec::new();
    for zms in &services {
        let (started, released) = (Arc::clone(&started), released.clone());
        let handler = move |message: Delivery| {
            started.lock().unwrap().entry(message.partition()).or_default().push(message.offset());
            let mut released = released.clone();
            async move { released.wait_for(|released| *released).await.map(drop) }
        };
        let subscriber = zms.subscribe(group.as_str()).workers(4).work_stealing(stealing);
        members.push(subscriber.handle(handler).await.unwrap());
    }
    eventually("each member has 4 partitions", || {
        members.iter().all(|it| it.inspect().partitions.len() == 4)
    })
    .await;
    let messages = (0..16).flat_map(|p| (0..MESSAGES).map(move |_| Message::new("paid").partition(p)));
    assert!(services[0].send_batch(topic.as_str(), messages.collect()).await.iter().all(Result::is_ok));

    let partitions = || members.iter().flat_map(|member| member.inspect().partitions);
    eventually("every partition has messages", || partitions().all(|it| it.queued_messages > 0)).await;
    let expected = if stealing { 16 } else { members.iter().map(mapped_workers).sum() };
    eventually("the expected workers are busy", || started.lock().unwrap().len() == expected).await;
    println!("work_stealing({stealing}): {expected} of 16 workers run");

    release.send_replace(true);
    eventually("all is handled", || partitions().all(|it| it.position == Some(MESSAGES))).await;
    assert_eq!(*started.lock().unwrap(), (0..16).map(|p| (p, (0..MESSAGES).collect())).collect());
    for closed in join_all(services.iter().map(|zms| zms.close(CLOSE_TIMEOUT))).await {
        closed.unwrap();
    }
}

/// Counts the workers to which `partition % workers` gives a partition.
fn mapped_workers(member: &Subscription) -> usize {
    member.inspect().partitions.iter().map(|it| it.partition % 4).collect::<BTreeSet<_>>().len()
}
