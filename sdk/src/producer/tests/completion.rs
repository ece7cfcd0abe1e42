//! Combines every send method with every outcome. Each send gets one result and releases its memory once.

use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::*;
use crate::{
    engine::{FailureKind, Outcome},
    producer::{SendOutcome, tests::fake::failure},
    registry::port::BoxFuture,
    util::object_pool,
};

type SendResult = Result<Receipt, SendError>;
type Results = Arc<Mutex<Vec<(SendMethod, SendResult)>>>;

/// A send method, or a way to abandon a send.
#[derive(Debug, Clone, Copy, PartialEq)]
enum SendMethod {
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

const METHODS: [SendMethod; 8] = [
    SendMethod::Awaited,
    SendMethod::Dropped,
    SendMethod::Callback,
    SendMethod::PanickingCallback,
    SendMethod::Silent,
    SendMethod::Try,
    SendMethod::Batch,
    SendMethod::Written,
];

impl SendMethod {
    fn reports_result(self) -> bool {
        !matches!(self, Self::Dropped | Self::Silent)
    }

    /// Sends a message, and returns when it has its result or has been abandoned.
    async fn send(self, producer: Producer, message: Message, results: Results) {
        let learnt = |result| results.lock().push((self, result));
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
                    results.lock().push((self, result));
                    assert_ne!(self, Self::PanickingCallback, "a callback that panics");
                };
                producer.send_with(message, callback).await;
            }
        }
    }
}

/// An outcome, and how to bring it about.
struct Scenario {
    name: &'static str,
    /// Bytes of each message.
    size: usize,
    before: fn(&Fixture) -> BoxFuture<'_, ()>,
    /// Runs when all messages are in flight or complete.
    after: fn(&Fixture) -> BoxFuture<'_, ()>,
    expected: fn(&SendResult) -> bool,
}

const NOTHING: fn(&Fixture) -> BoxFuture<'_, ()> = |_| Box::pin(async {});
const REPORT: fn(&Fixture) -> BoxFuture<'_, ()> = |fixture| {
    Box::pin(async {
        fixture.engine.pump();
    })
};
const CLOSE: fn(&Fixture) -> BoxFuture<'_, ()> = |fixture| {
    Box::pin(async {
        fixture.producers.close(Duration::from_secs(4)).await;
    })
};

fn not_sent(result: &SendResult, expected: FailureKind) -> bool {
    matches!(result, Err(SendError::NotSent { kind, .. }) if *kind == expected)
}

fn unknown(result: &SendResult, expected: FailureKind) -> bool {
    matches!(result, Err(SendError::Unknown { kind, .. }) if *kind == expected)
}

/// Makes the client reject every message.
fn refuse(fixture: &Fixture, kind: FailureKind) {
    let refusals = METHODS.map(|_| failure(kind, "refused"));
    fixture.engine.cluster("a").refusals.lock().extend(refusals);
}

/// Completes every message with the given outcome.
fn report(fixture: &Fixture, outcome: &Outcome) {
    let cluster = fixture.engine.cluster("a");
    while cluster.queued() > 0 {
        cluster.report_first(outcome);
    }
}

const SCENARIOS: &[Scenario] = &[
    Scenario { name: "delivered", size: 10, before: NOTHING, after: REPORT, expected: Result::is_ok },
    Scenario {
        name: "larger than the buffer allows",
        size: 3_000_000,
        before: NOTHING,
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::TooLarge { limit: 2_000_000, .. })),
    },
    Scenario {
        name: "larger than the client takes",
        size: 10,
        before: |fixture| Box::pin(async { refuse(fixture, FailureKind::TooLarge) }),
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::TooLarge { .. })),
    },
    Scenario {
        name: "larger than the broker takes",
        size: 10,
        before: NOTHING,
        after: |fixture| {
            Box::pin(async { report(fixture, &Outcome::NotSent(failure(FailureKind::TooLarge, "10"))) })
        },
        expected: |result| not_sent(result, FailureKind::TooLarge),
    },
    Scenario {
        name: "refused by the queue",
        size: 10,
        before: |fixture| Box::pin(async { refuse(fixture, FailureKind::QueueFull) }),
        after: NOTHING,
        expected: |result| not_sent(result, FailureKind::QueueFull),
    },
    Scenario {
        name: "timed out in the queue",
        size: 10,
        before: NOTHING,
        after: |fixture| {
            Box::pin(async { report(fixture, &Outcome::NotSent(failure(FailureKind::Unreachable, "late"))) })
        },
        expected: |result| not_sent(result, FailureKind::Unreachable),
    },
    Scenario {
        name: "timed out on the wire",
        size: 10,
        before: NOTHING,
        after: |fixture| {
            Box::pin(async { report(fixture, &Outcome::Unknown(failure(FailureKind::Unreachable, "late"))) })
        },
        expected: |result| unknown(result, FailureKind::Unreachable),
    },
    Scenario {
        name: "lost by the client",
        size: 10,
        before: NOTHING,
        after: |fixture| Box::pin(async { fixture.engine.cluster("a").lose_all() }),
        expected: |result| unknown(result, FailureKind::Other),
    },
    Scenario {
        name: "purged at the close",
        size: 10,
        before: |fixture| Box::pin(async { fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst) }),
        after: CLOSE,
        expected: |result| not_sent(result, FailureKind::Purged) || unknown(result, FailureKind::Purged),
    },
    Scenario {
        name: "flushed by the close",
        size: 10,
        before: NOTHING,
        after: CLOSE,
        expected: Result::is_ok,
    },
    Scenario {
        name: "held until its time was up",
        size: 10,
        before: |fixture| Box::pin(fixture.adopt(held("orders", "a"))),
        after: |_| Box::pin(sleep(Duration::from_secs(60))),
        expected: |result| matches!(result, Err(SendError::Held { .. })),
    },
    Scenario {
        name: "held until the close",
        size: 10,
        before: |fixture| Box::pin(fixture.adopt(held("orders", "a"))),
        after: CLOSE,
        expected: |result| matches!(result, Err(SendError::Closed { .. })),
    },
    Scenario {
        name: "held until the route was gone",
        size: 10,
        before: |fixture| Box::pin(fixture.adopt(held("orders", "a"))),
        after: |fixture| {
            *fixture.engine.refuse_open.lock() = Some("no such cluster".to_owned());
            Box::pin(fixture.adopt(route("orders", "b")))
        },
        expected: |result| matches!(result, Err(SendError::Unusable { .. })),
    },
    Scenario {
        name: "sent when the route was gone",
        size: 10,
        before: |fixture| {
            *fixture.engine.refuse_open.lock() = Some("no such cluster".to_owned());
            Box::pin(fixture.adopt(route("orders", "b")))
        },
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::Unusable { .. })),
    },
    Scenario {
        name: "sent after the close",
        size: 10,
        before: CLOSE,
        after: NOTHING,
        expected: |result| matches!(result, Err(SendError::Closed { .. })),
    },
    Scenario {
        name: "delivered by the client that replaced a failed one",
        size: 10,
        before: |fixture| {
            Box::pin(async {
                let refusals = &fixture.engine.cluster("a").refusals;
                refusals.lock().push_back(failure(FailureKind::Fatal, "fenced"));
            })
        },
        after: |fixture| {
            Box::pin(async {
                until(|| fixture.producers.stats().held == 0 && fixture.engine.opened() == 2).await;
                fixture.engine.pump();
            })
        },
        expected: Result::is_ok,
    },
];

#[tokio::test(start_paused = true)]
async fn every_method_completes_once_and_releases_its_memory_for_every_outcome() {
    for scenario in SCENARIOS {
        let name = scenario.name;
        let fixture = Fixture::with(ProducerOptions::new().buffer(4_000_000).topic_cap(50));
        let producer = fixture.producer("orders", "a").await;
        (scenario.before)(&fixture).await;
        let results = Results::default();
        let sends = METHODS.map(|method| {
            tokio::spawn(method.send(producer.clone(), Message::new(vec![7; scenario.size]), results.clone()))
        });
        // Wait until each message is in flight, held or complete.
        until(|| {
            producer.in_flight() + fixture.producers.stats().held + completed(&fixture) == METHODS.len()
        })
        .await;
        (scenario.after)(&fixture).await;
        for (method, send) in METHODS.into_iter().zip(sends) {
            within(Duration::from_secs(1), send).await.unwrap_or_else(|_| panic!("{name}, {method:?}"));
        }
        until(|| completed(&fixture) >= METHODS.len()).await;

        let results = std::mem::take(&mut *results.lock());
        for method in METHODS {
            let count = results.iter().filter(|(of, _)| *of == method).count();
            assert_eq!(count, usize::from(method.reports_result()), "{name}, {method:?}: {results:?}");
        }
        for (method, result) in &results {
            assert!((scenario.expected)(result), "{name}, {method:?}: {result:?}");
        }
        let payload_back =
            results.into_iter().all(|(method, result)| assert_returned(method, result, scenario.size));
        assert!(payload_back, "{name}: what was not handed over comes back");
        let stats = fixture.producers.stats();
        assert_eq!((completed(&fixture), stats.callback_panics), (METHODS.len(), 1), "{name}");
        assert_eq!((producer.in_flight(), fixture.engine.cluster("a").outstanding()), (0, 0), "{name}");
        assert!(
            fixture.producers.shared.completions.count() <= object_pool::FRONT,
            "{name}: no more boxes than are made at a time"
        );
        fixture.assert_everything_returned();
    }
}

/// Returns the number of completed messages.
fn completed(fixture: &Fixture) -> usize {
    let stats = fixture.producers.stats();
    usize::try_from(stats.delivered + stats.not_sent + stats.unknown).unwrap()
}

/// Checks that a returned message is intact, and that one that may have arrived is not returned.
fn assert_returned(method: SendMethod, result: SendResult, size: usize) -> bool {
    let Err(error) = result else { return true };
    let unknown = error.outcome() == SendOutcome::Unknown;
    match error.into_message() {
        // A serialized payload does not exist until it has memory.
        Some(message) => {
            !unknown && (method == SendMethod::Written || message.payload.is_some_and(|it| it.len() == size))
        }
        None => true,
    }
}
