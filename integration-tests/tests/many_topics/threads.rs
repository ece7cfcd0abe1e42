//! The number of threads does not grow with the number of groups. No other test may run beside this one,
//! because the scheduler adds a thread for each one that is preempted for 5 ms.

use std::fs;

use zms_integration_tests::{
    isolation::is_isolated,
    sandbox::sandbox,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Message};

const GROUPS: usize = 40;

/// Counts the threads whose name starts with `prefix`.
fn threads(prefix: &str) -> usize {
    let tasks = fs::read_dir("/proc/self/task").unwrap().flatten();
    let names = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|name| name.starts_with(prefix)).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_groups_share_a_few_threads() {
    if !is_isolated("idle_groups_share_a_few_threads") {
        return;
    }
    let sandbox = sandbox(1, &[("orders", "a")]).await;
    let zms = sandbox.connect().await.unwrap();
    let mut subscriptions = Vec::new();
    for group in (0..GROUPS).map(|number| format!("billing-{number}")) {
        sandbox.group(&group, "orders").await.unwrap();
        // The sandbox's short intervals would keep this many clients busy.
        let subscriber = zms.subscribe(&group).property("fetch.wait.max.ms", "100");
        let subscriber =
            subscriber.property("heartbeat.interval.ms", "1000").property("session.timeout.ms", "30000");
        subscriptions.push(subscriber.handle(async |_: Delivery| ()).await.unwrap());
    }
    for sent in 1..=2 {
        zms.send("orders", Message::new("paid")).await.unwrap();
        let has_handled = || subscriptions.iter().all(|it| it.inspect().counts.handled == sent);
        eventually("every group has handled the message", has_handled).await;
        // Two runtimes have two workers each, and blocking threads for the statistics and the snapshot.
        eventually("few threads remain", || (1..=8 + 6).contains(&threads("zms-"))).await;
    }
    zms.close(TIMEOUT).await.unwrap();
    eventually("the poll threads have ended", || threads("zms-poll") == 0).await;
}
