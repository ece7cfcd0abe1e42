//! Members join and leave in a loop, for `ZMS_SOAK_SECONDS` (30 by default) and at least three rounds each.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::time::timeout;
use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment, Workload};
use zms_integration_tests::guarantees::Check;
use zms_integration_tests::wait::eventually;
use zms_sdk::consumer::Ordering;
use zms_sdk::{Subscriber, Zms};

const ROUNDS: u64 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn repeated_rebalances_cause_no_loss_duplicates_or_reordering() {
    let deployment = Deployment::shared().await;
    let until = Instant::now() + soak_time();
    // Two groups on two topics, on the same handles.
    let by_partition = Workload::start(&deployment, 8, Check::CLEAN).await;
    let by_key = Workload::start(&deployment, 6, Check::CLEAN_BY_KEY).await;
    let mut services = Vec::new();
    for number in 1..=3 {
        services.push(deployment.open(&format!("service-{number}")).await);
    }
    let producers =
        [by_partition.producer("steady", &services[0]).await, by_key.producer("steady", &services[1]).await];

    let rounds = join_all((0..).zip(&services).map(async |(seed, zms): (u64, &Zms)| {
        let in_partitions = join_and_leave(&by_partition, zms, until, seed, Ordering::Partition);
        let in_keys = join_and_leave(&by_key, zms, until, seed + 3, Ordering::Key);
        tokio::join!(in_partitions, in_keys)
    }))
    .await;
    println!("rounds by service, (by partition, by key): {rounds:?}");

    let last = by_partition.member(&services[0]).await;
    let last_by_key = by_key.member_with(&services[1], |s| options(s, Ordering::Key)).await;
    for (producer, workload) in producers.into_iter().zip([&by_partition, &by_key]) {
        let sent = producer.finish().await;
        workload.until_all_handled().await;
        assert_eq!(sent.failed, Vec::<String>::new());
        println!("{} messages, {} calls", sent.acknowledged(), workload.handled().count());
    }
    println!("{:?}\n{:?}", last.inspect().counts, last_by_key.inspect().counts);
    for zms in &services {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
    by_partition.assert_holds();
    by_key.assert_holds();
}

fn soak_time() -> Duration {
    let asked = std::env::var("ZMS_SOAK_SECONDS").ok().map(|text| text.parse().unwrap());
    Duration::from_secs(asked.unwrap_or(30))
}

fn options(subscriber: Subscriber, ordering: Ordering) -> Subscriber {
    // Long timeouts, so that a lack of CPU does not look like a dead member or a stuck handler.
    let subscriber = subscriber.property("session.timeout.ms", "60000").drain_limit(Duration::from_secs(60));
    subscriber.workers(4).ordering(ordering)
}

/// Joins, handles some messages and leaves, repeatedly until `until`. Returns the number of rounds.
async fn join_and_leave(
    workload: &Workload,
    zms: &Zms,
    until: Instant,
    seed: u64,
    ordering: Ordering,
) -> u64 {
    let mut rounds = 0;
    while Instant::now() < until || rounds < ROUNDS {
        let joining = workload.member_with(zms, |subscriber| options(subscriber, ordering));
        let member = timeout(4 * CLOSE_TIMEOUT, joining).await.expect("the member joins in time");
        if rounds % 2 == 0 {
            let target = workload.handled().count() + 100 * (1 + (seed + rounds) % 5);
            eventually("messages are handled", || workload.handled().count() > target).await;
        }
        member.shutdown(4 * CLOSE_TIMEOUT).await.unwrap();
        let counts = member.inspect().counts;
        assert_eq!((counts.losses, counts.late_completions), (0, 0), "{counts:?}");
        rounds += 1;
    }
    rounds
}
