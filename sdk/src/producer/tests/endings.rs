//! Every way to send through every ending: one result each, and everything returned once.

use std::sync::{Mutex, atomic::Ordering};

use futures_util::FutureExt;
use tokio::time::sleep;

use super::*;
use crate::{
    engine::{FailureKind, Outcome},
    producer::{SendOutcome, tests::fake::failure},
    registry::port::BoxFuture,
    util::object_pool,
};

type SendResult = Result<Receipt, SendError>;
type Results = Arc<Mutex<Vec<(Way, SendResult)>>>;

/// A way to send, or to lose interest.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Awaited,
    /// The future is dropped when it waits for its result.
    Dropped,
    Callback,
    PanickingCallback,
    /// One-way.
    Silent,
    Try,
    Batch,
    Written,
}

const WAYS: [Way; 8] = [
    Way::Awaited,
    Way::Dropped,
    Way::Callback,
    Way::PanickingCallback,
    Way::Silent,
    Way::Try,
    Way::Batch,
    Way::Written,
];

impl Way {
    fn learns_of_its_end(self) -> bool {
        !matches!(self, Self::Dropped | Self::Silent)
    }

    /// Sends, and ends when the message has its result, or nobody waits for it.
    async fn send(self, producer: Producer, message: Message, results: Results) {
        let learnt = |result| results.lock().unwrap().push((self, result));
        match self {
            Self::Awaited => learnt(producer.send(message).await),
            Self::Dropped => drop(producer.send(message).now_or_never()),
            Self::Silent => producer.send_oneway(message),
            Self::Try => match producer.try_send(message) {
                Ok(sending) => learnt(sending.await),
                Err(error) => learnt(Err(error)),
            },
            Self::Batch => producer.send_batch(vec![message]).await.into_iter().for_each(learnt),
            Self::Written => {
                let payload = message.payload.clone().unwrap();
                learnt(producer.send_written(message, |to| to.write_all(&payload)).await);
            }
            Self::Callback | Self::PanickingCallback => {
                let results = results.clone();
                let callback = move |result| {
                    results.lock().unwrap().push((self, result));
                    assert_ne!(self, Self::PanickingCallback, "a callback that panics");
                };
                producer.send_with(message, callback).await;
            }
        }
    }
}

/// How messages end.
struct Ending {
    name: &'static str,
    /// Bytes of each message.
    size: usize,
    before: fn(&Bench) -> BoxFuture<'_, ()>,
    /// When all messages are on their way, or have ended.
    after: fn(&Bench) -> BoxFuture<'_, ()>,
    expected: fn(&SendResult) -> bool,
}

const NOTHING: fn(&Bench) -> BoxFuture<'_, ()> = |_| Box::pin(async {});
const REPORT: fn(&Bench) -> BoxFuture<'_, ()> = |bench| {
    Box::pin(async {
        bench.engine.pump();
    })
};
const CLOSE: fn(&Bench) -> BoxFuture<'_, ()> = |bench| {
    Box::pin(async {
        bench.producers.close(Duration::from_secs(4)).await;
    })
};

fn not_sent(result: &SendResult, expected: FailureKind) -> bool {
    matches!(result, Err(SendError::NotSent { kind, .. }) if *kind == expected)
}

fn unknown(result: &SendResult, expected: FailureKind) -> bool {
    matches!(result, Err(SendError::Unknown { kind, .. }) if *kind == expected)
}

/// The client takes none of the messages.
fn refuse(bench: &Bench, kind: FailureKind) {
    let refusals = WAYS.map(|_| failure(kind, "refused"));
    bench.engine.cluster("a").refusals.lock().unwrap().extend(refusals);
}

/// Every message's report says so.
fn report(bench: &Bench, outcome: &Outcome) {
    let cluster = bench.engine.cluster("a");
    while cluster.queued() > 0 {
        cluster.report_first(outcome);
    }
}

const ENDINGS: &[Ending] = &[
    Ending { name: "delivered", size: 10, before: NOTHING, after: REPORT, expected: Result::is_ok },
    Ending {
        name: "larger than the buffer allows",
        size: 3_000_000,
        before: NOTHING,
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::TooLarge { limit: 2_000_000, .. })),
    },
    Ending {
        name: "larger than the client takes",
        size: 10,
        before: |bench| Box::pin(async { refuse(bench, FailureKind::TooLarge) }),
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::TooLarge { .. })),
    },
    Ending {
        name: "larger than the broker takes",
        size: 10,
        before: NOTHING,
        after: |bench| {
            Box::pin(async { report(bench, &Outcome::NotSent(failure(FailureKind::TooLarge, "10"))) })
        },
        expected: |result| not_sent(result, FailureKind::TooLarge),
    },
    Ending {
        name: "refused by the queue",
        size: 10,
        before: |bench| Box::pin(async { refuse(bench, FailureKind::QueueFull) }),
        after: NOTHING,
        expected: |result| not_sent(result, FailureKind::QueueFull),
    },
    Ending {
        name: "timed out in the queue",
        size: 10,
        before: NOTHING,
        after: |bench| {
            Box::pin(async { report(bench, &Outcome::NotSent(failure(FailureKind::Unreachable, "late"))) })
        },
        expected: |result| not_sent(result, FailureKind::Unreachable),
    },
    Ending {
        name: "timed out on the wire",
        size: 10,
        before: NOTHING,
        after: |bench| {
            Box::pin(async { report(bench, &Outcome::Unknown(failure(FailureKind::Unreachable, "late"))) })
        },
        expected: |result| unknown(result, FailureKind::Unreachable),
    },
    Ending {
        name: "lost by the client",
        size: 10,
        before: NOTHING,
        after: |bench| Box::pin(async { bench.engine.cluster("a").lose_all() }),
        expected: |result| unknown(result, FailureKind::Other),
    },
    Ending {
        name: "purged at the close",
        size: 10,
        before: |bench| Box::pin(async { bench.engine.cluster("a").dead.store(true, Ordering::SeqCst) }),
        after: CLOSE,
        expected: |result| not_sent(result, FailureKind::Purged) || unknown(result, FailureKind::Purged),
    },
    Ending { name: "flushed by the close", size: 10, before: NOTHING, after: CLOSE, expected: Result::is_ok },
    Ending {
        name: "held until its time was up",
        size: 10,
        before: |bench| Box::pin(bench.adopt(held("orders", "a"))),
        after: |_| Box::pin(sleep(Duration::from_secs(60))),
        expected: |result| matches!(result, Err(SendError::Held { .. })),
    },
    Ending {
        name: "held until the close",
        size: 10,
        before: |bench| Box::pin(bench.adopt(held("orders", "a"))),
        after: CLOSE,
        expected: |result| matches!(result, Err(SendError::Closed { .. })),
    },
    Ending {
        name: "held until the route was gone",
        size: 10,
        before: |bench| Box::pin(bench.adopt(held("orders", "a"))),
        after: |bench| {
            *bench.engine.refuse_open.lock().unwrap() = Some("no such cluster".to_owned());
            Box::pin(bench.adopt(route("orders", "b")))
        },
        expected: |result| matches!(result, Err(SendError::Unusable { .. })),
    },
    Ending {
        name: "sent when the route was gone",
        size: 10,
        before: |bench| {
            *bench.engine.refuse_open.lock().unwrap() = Some("no such cluster".to_owned());
            Box::pin(bench.adopt(route("orders", "b")))
        },
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::Unusable { .. })),
    },
    Ending {
        name: "sent after the close",
        size: 10,
        before: CLOSE,
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::Closed { .. })),
    },
    Ending {
        name: "delivered by the client that replaced a failed one",
        size: 10,
        before: |bench| {
            Box::pin(async {
                let refusals = &bench.engine.cluster("a").refusals;
                refusals.lock().unwrap().push_back(failure(FailureKind::Fatal, "fenced"));
            })
        },
        after: |bench| {
            Box::pin(async {
                until(|| bench.producers.stats().held == 0 && bench.engine.opened() == 2).await;
                bench.engine.pump();
            })
        },
        expected: Result::is_ok,
    },
];

#[tokio::test(start_paused = true)]
async fn every_way_to_send_has_one_result_at_every_ending_and_everything_is_returned() {
    for ending in ENDINGS {
        let name = ending.name;
        let bench = Bench::with(ProducerOptions::new().buffer(4_000_000).topic_cap(50));
        let producer = bench.producer("orders", "a").await;
        (ending.before)(&bench).await;
        let results = Results::default();
        let sends = WAYS.map(|way| {
            tokio::spawn(way.send(producer.clone(), Message::new(vec![7; ending.size]), results.clone()))
        });
        // Each is with the client, or held, or has ended.
        until(|| producer.in_flight() + bench.producers.stats().held + ended(&bench) == WAYS.len()).await;
        (ending.after)(&bench).await;
        for (way, send) in WAYS.into_iter().zip(sends) {
            within(Duration::from_secs(1), send).await.unwrap_or_else(|_| panic!("{name}, {way:?}"));
        }
        until(|| ended(&bench) >= WAYS.len()).await;

        let results = std::mem::take(&mut *results.lock().unwrap());
        for way in WAYS {
            let count = results.iter().filter(|(of, _)| *of == way).count();
            assert_eq!(count, usize::from(way.learns_of_its_end()), "{name}, {way:?}: {results:?}");
        }
        for (way, result) in &results {
            assert!((ending.expected)(result), "{name}, {way:?}: {result:?}");
        }
        let payload_back = results.into_iter().all(|(way, result)| comes_back(way, result, ending.size));
        assert!(payload_back, "{name}: what was not handed over comes back");
        let stats = bench.producers.stats();
        assert_eq!((ended(&bench), stats.callback_panics), (WAYS.len(), 1), "{name}");
        assert_eq!((producer.in_flight(), bench.engine.cluster("a").outstanding()), (0, 0), "{name}");
        assert!(
            bench.producers.spare_slips() <= object_pool::FRONT,
            "{name}: no more boxes than are made at a time"
        );
        bench.assert_everything_returned();
    }
}

/// Messages that have their result.
fn ended(bench: &Bench) -> usize {
    let stats = bench.producers.stats();
    usize::try_from(stats.delivered + stats.not_sent + stats.unknown).unwrap()
}

/// A message that comes back is the whole one; one that may have arrived does not.
fn comes_back(way: Way, result: SendResult, size: usize) -> bool {
    let Err(error) = result else { return true };
    let unknown = error.outcome() == SendOutcome::Unknown;
    match error.into_message() {
        // What was written is not there before it has room.
        Some(message) => {
            !unknown && (way == Way::Written || message.payload.is_some_and(|it| it.len() == size))
        }
        None => true,
    }
}
