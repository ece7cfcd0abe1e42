//! A live partition shares the workers with backlogs.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::{Delivery, Outcome, Subscriber, consumer::Ordering};

use crate::fixture::{Fixture, now, partition};

const BACKLOGS: i32 = 3;
const LIVE: i32 = BACKLOGS;
const LIVE_MESSAGES: usize = 20;

/// Returns how many messages of the backlogs one worker handles between the first and the last of the live
/// messages, which arrive in fetches of their own, and how many before the first.
async fn backlog_messages(
    call: Duration,
    configure: impl FnOnce(Subscriber) -> Subscriber,
) -> (usize, usize) {
    let (fixture, cluster) = Fixture::new(BACKLOGS + 1);
    (0..BACKLOGS).for_each(|backlog| cluster.fill(backlog, 2000));
    let calls = Arc::new(Mutex::new(Vec::new()));
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let handler = {
        let (calls, gate) = (Arc::clone(&calls), Arc::clone(&gate));
        move |delivery: Delivery| {
            let (calls, gate) = (Arc::clone(&calls), Arc::clone(&gate));
            async move {
                drop(gate.acquire().await);
                if !call.is_zero() {
                    tokio::time::sleep(call).await;
                }
                calls.lock().unwrap().push(delivery.partition());
                Outcome::Done
            }
        }
    };
    let sub = now(configure(fixture.subscriber().workers(1)).handle(handler)).unwrap();
    sub.ready().await.unwrap();
    let queued = |number| partition(&sub, number).queued_messages;
    eventually("the backlogs are queued", || (0..BACKLOGS).all(|it| queued(it) == 2000)).await;
    for sent in 1..=LIVE_MESSAGES {
        cluster.fill(LIVE, 1);
        eventually("the live message is queued", || queued(LIVE) == sent).await;
    }
    gate.add_permits(1);
    eventually("the live partition has caught up", || queued(LIVE) == 0).await;
    sub.shutdown(TIMEOUT).await.unwrap();
    let calls = calls.lock().unwrap();
    let first = calls.iter().position(|it| *it == LIVE).unwrap();
    (calls.iter().rposition(|it| *it == LIVE).unwrap() + 1 - first - LIVE_MESSAGES, first)
}

#[tokio::test]
async fn a_live_partition_gets_as_long_a_turn_as_a_backlog_in_every_ordering() {
    let cases = [
        (Ordering::Partition, false),
        (Ordering::Partition, true),
        (Ordering::Key, false),
        (Ordering::Unordered, false),
    ];
    for (ordering, stealing) in cases {
        let (between, before) =
            backlog_messages(Duration::ZERO, |it| it.ordering(ordering).work_stealing(stealing)).await;
        // A stall of this machine may end the turn once.
        let round = 64 * usize::try_from(BACKLOGS).unwrap();
        assert!(before <= 2 * round && between <= round, "{ordering:?}, {stealing}: {before}, {between}");
    }
}

#[tokio::test]
async fn the_turns_of_a_slow_handler_end_after_a_tenth_of_a_second() {
    let (_, before) = backlog_messages(Duration::from_millis(10), |it| it).await;
    assert!(before <= 10 * usize::try_from(BACKLOGS).unwrap(), "{before}");
}
