//! A smoke test with a large backlog, not a benchmark.

use std::time::Instant;

use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::Message;

use super::support::{Kafka, LONG_SESSION, now};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_backlog_is_handled_whole() {
    const COUNT: u64 = 50_000;
    for blocking in [false, true] {
        // On the same mock cluster, the second member would wait for the first one's whole session timeout.
        let kafka = Kafka::start("a", 8);
        kafka
            .send((0..COUNT).map(|n| Message::new(vec![b'x'; 100]).partition(i32::try_from(n % 8).unwrap())));
        let before = Instant::now();
        let subscriber = kafka.subscriber().property(LONG_SESSION.0, LONG_SESSION.1).workers(4);
        let begun = if blocking {
            now(subscriber.handle_blocking(|_| ()))
        } else {
            now(subscriber.handle(|_| async {}))
        };
        let sub = begun.unwrap();
        eventually("all is handled", || sub.inspect().counts.handled == COUNT).await;
        println!("{COUNT} messages, joining included: {:?}", before.elapsed());
        sub.shutdown(TIMEOUT).await.unwrap();
        assert_eq!(sub.inspect().counts.rewinds, 0);
    }
}
