//! Combines every send method with every outcome. Each send gets one result and releases its memory once.

use futures_util::FutureExt;
use parking_lot::Mutex;

use super::*;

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

/// Something that happens to the topic or its cluster.
#[derive(Debug, Clone, Copy)]
enum Event {
    Nothing,
    Deliver,
    /// The client rejects this many messages.
    Refuse(usize, FailureKind),
    ReportNotSent(FailureKind),
    ReportUnknown(FailureKind),
    KillCluster,
    Close,
    Hold,
    PassDeliveryTimeout,
    RouteToUnusableCluster,
    DeliverOnNewClient,
}

impl Event {
    async fn happen(self, fixture: &Fixture) {
        let cluster = fixture.engine.cluster("a");
        let report_all = |outcome: Outcome| {
            while cluster.queued() > 0 {
                cluster.report_first(&outcome);
            }
        };
        match self {
            Self::Nothing => {}
            Self::Deliver => fixture.engine.pump(),
            Self::Refuse(count, kind) => (0..count).for_each(|_| cluster.refuse_next(kind, "refused")),
            Self::ReportNotSent(kind) => report_all(Outcome::NotSent(failure(kind, "failed"))),
            Self::ReportUnknown(kind) => report_all(Outcome::Unknown(failure(kind, "failed"))),
            Self::KillCluster => cluster.dead.store(true, Ordering::SeqCst),
            Self::Close => {
                fixture.producers.close(Duration::from_secs(4)).await;
            }
            Self::Hold => fixture.adopt(held("orders", "a")).await,
            Self::PassDeliveryTimeout => sleep(Duration::from_secs(60)).await,
            Self::RouteToUnusableCluster => {
                *fixture.engine.refuse_open.lock() = Some("no such cluster".to_owned());
                fixture.adopt(route("orders", "b")).await;
            }
            Self::DeliverOnNewClient => {
                until(|| fixture.producers.stats().held == 0 && fixture.engine.opened() == 2).await;
                fixture.engine.pump();
            }
        }
    }
}

fn not_sent(result: &SendResult, expected: FailureKind) -> bool {
    matches!(result, Err(SendError::NotSent { kind, .. }) if *kind == expected)
}

fn unknown(result: &SendResult, expected: FailureKind) -> bool {
    matches!(result, Err(SendError::Unknown { kind, .. }) if *kind == expected)
}

#[tokio::test(start_paused = true)]
async fn every_method_completes_once_and_releases_its_memory_for_every_outcome() {
    use Event::*;
    use FailureKind::{Fatal, Other, Purged, QueueFull, TooLarge, Unreachable};

    let all = METHODS.len();
    check(10, Nothing, Deliver, Result::is_ok).await;
    // Too large for the buffer, for the client, and for the broker.
    check(3_000_000, Nothing, Nothing, |it| matches!(it, Err(SendError::TooLarge { limit: 2_000_000, .. })))
        .await;
    check(10, Refuse(all, TooLarge), Nothing, |it| matches!(it, Err(SendError::TooLarge { .. }))).await;
    check(10, Nothing, ReportNotSent(TooLarge), |it| not_sent(it, TooLarge)).await;

    check(10, Refuse(all, QueueFull), Nothing, |it| not_sent(it, QueueFull)).await;
    check(10, Refuse(1, Fatal), DeliverOnNewClient, Result::is_ok).await;
    check(10, Nothing, ReportUnknown(Other), |it| unknown(it, Other)).await;
    // Timed out in the queue, and on the wire.
    check(10, Nothing, ReportNotSent(Unreachable), |it| not_sent(it, Unreachable)).await;
    check(10, Nothing, ReportUnknown(Unreachable), |it| unknown(it, Unreachable)).await;

    check(10, Nothing, Close, Result::is_ok).await;
    check(10, KillCluster, Close, |it| not_sent(it, Purged) || unknown(it, Purged)).await;
    check(10, Close, Nothing, |it| matches!(it, Err(SendError::Closed { .. }))).await;

    check(10, Hold, PassDeliveryTimeout, |it| matches!(it, Err(SendError::Held { .. }))).await;
    check(10, Hold, Close, |it| matches!(it, Err(SendError::Closed { .. }))).await;
    check(10, Hold, RouteToUnusableCluster, |it| matches!(it, Err(SendError::Unusable { .. }))).await;
    check(10, RouteToUnusableCluster, Nothing, |it| matches!(it, Err(SendError::Unusable { .. }))).await;
}

/// Sends a message of `size` bytes by every method, between two events.
async fn check(size: usize, before: Event, after: Event, expected: fn(&SendResult) -> bool) {
    let name = format!("{size} bytes between {before:?} and {after:?}");
    let (fixture, producer) = orders_on_a_with(ProducerOptions::new().buffer(4_000_000).topic_cap(50)).await;
    before.happen(&fixture).await;
    let results = Results::default();
    let sends = METHODS.map(|method| {
        tokio::spawn(method.send(producer.clone(), Message::new(vec![7; size]), results.clone()))
    });
    // Wait until each message is in flight, held or complete.
    until(|| producer.in_flight() + fixture.producers.stats().held + completed(&fixture) == METHODS.len())
        .await;
    after.happen(&fixture).await;
    for (method, send) in METHODS.into_iter().zip(sends) {
        within(Duration::from_secs(1), send).await.unwrap_or_else(|_| panic!("{name}, {method:?}"));
    }
    until(|| completed(&fixture) >= METHODS.len()).await;

    let results = std::mem::take(&mut *results.lock());
    for method in METHODS {
        let count = results.iter().filter(|(of, _)| *of == method).count();
        assert_eq!(count, usize::from(method.reports_result()), "{name}, {method:?}: {results:?}");
    }
    for (method, result) in results {
        assert!(expected(&result), "{name}, {method:?}: {result:?}");
        assert!(is_returned_correctly(method, result, size), "{name}: what was not handed over comes back");
    }
    let stats = fixture.producers.stats();
    assert_eq!((completed(&fixture), stats.callback_panics), (METHODS.len(), 1), "{name}");
    assert_eq!((producer.in_flight(), fixture.engine.cluster("a").outstanding()), (0, 0), "{name}");
    fixture.assert_everything_returned();
}

/// Returns the number of completed messages.
fn completed(fixture: &Fixture) -> usize {
    let stats = fixture.producers.stats();
    usize::try_from(stats.delivered + stats.not_sent + stats.unknown).unwrap()
}

/// Checks that a returned message is intact, and that one that may have arrived is not returned.
fn is_returned_correctly(method: SendMethod, result: SendResult, size: usize) -> bool {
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
