//! Dead letters.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use zms_core::metadata::name::TopicName;
use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy, Subscriber, Subscription,
    consumer::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink, Exhausted},
    status::State as SubscriptionState,
};

use crate::{
    fake::{Event, FakeCluster},
    fixture::{Fixture, counts, now, partition},
};

const QUICK: RetryPolicy = RetryPolicy::new()
    .attempts(3)
    .backoff(Duration::from_millis(2), Duration::from_millis(5))
    .then(Exhausted::DeadLetter);

/// A sink that records dead letters, and holds their callbacks until the test completes them.
#[derive(Default)]
struct ScriptedSink(Mutex<State>);

#[derive(Default)]
struct State {
    letters: Vec<(TopicName, Message)>,
    in_flight: VecDeque<DeadLetterCallback>,
    /// Immediate responses for the next dead letters.
    responses: VecDeque<Response>,
}

enum Response {
    Result(Result<(), DeadLetterError>),
    Nothing,
    Panic,
}

impl DeadLetterSink for ScriptedSink {
    fn bury(&self, letter: DeadLetter, done: DeadLetterCallback) {
        let mut state = self.0.lock().unwrap();
        state.letters.push((letter.topic, letter.message));
        let response = state.responses.pop_front();
        if response.is_none() {
            state.in_flight.push_back(done);
            return;
        }
        drop(state);
        match response {
            Some(Response::Result(result)) => done(result),
            Some(Response::Panic) => panic!("the sink panicked"),
            Some(Response::Nothing) | None => {}
        }
    }
}

impl ScriptedSink {
    fn new() -> Arc<Self> {
        Arc::default()
    }

    fn respond_with(self: &Arc<Self>, responses: impl IntoIterator<Item = Response>) {
        self.0.lock().unwrap().responses.extend(responses);
    }

    fn letters(&self) -> Vec<(TopicName, Message)> {
        self.0.lock().unwrap().letters.clone()
    }

    fn in_flight(&self) -> usize {
        self.0.lock().unwrap().in_flight.len()
    }

    fn complete(&self, result: Result<(), DeadLetterError>) {
        let done = self.0.lock().unwrap().in_flight.pop_front().expect("a dead letter is in flight");
        done(result);
    }
}

fn full() -> Result<(), DeadLetterError> {
    Err(DeadLetterError::new("the dead letter topic is full"))
}

/// An async or blocking handler that records its calls and fails at offset 1 of partition 0.
#[derive(Default)]
struct PoisonedHandler {
    calls: Recorder,
}

impl PoisonedHandler {
    fn subscribe(&self, subscriber: Subscriber, blocking: bool) -> Subscription {
        let calls = self.calls.clone();
        let handle = move |delivery: Delivery| {
            let at = (delivery.partition(), delivery.offset());
            calls.record(&delivery);
            if at == (0, 1) { Err("no such customer") } else { Ok(()) }
        };
        let begun = if blocking {
            now(subscriber.handle_blocking(handle))
        } else {
            now(subscriber.handle(move |delivery| std::future::ready(handle(delivery))))
        };
        begun.unwrap()
    }

    fn calls(&self, partition: i32) -> Vec<i64> {
        self.calls.started(partition)
    }
}

fn with_sink(fixture: &Fixture, sink: &Arc<ScriptedSink>) -> Subscriber {
    fixture.subscriber().retry(QUICK).dead_letters(Arc::clone(sink) as _)
}

fn headers(message: &Message) -> Vec<(&str, &str)> {
    let text = |value| std::str::from_utf8(value).unwrap();
    message.headers().iter().map(|h| (h.name.as_str(), text(h.value.as_ref().unwrap()))).collect()
}

#[tokio::test]
async fn offset_advances_only_after_the_dead_letter_is_acknowledged() {
    for blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(2);
        (0..2).for_each(|p| cluster.fill(p, 3));
        let (sink, handler) = (ScriptedSink::new(), PoisonedHandler::default());
        let sub = handler.subscribe(with_sink(&fixture, &sink), blocking);
        eventually("a dead letter is in flight", || sink.in_flight() == 1).await;
        eventually("the other partition is done", || cluster.committed(1) == Some(3)).await;
        eventually("the earlier offsets are committed", || cluster.committed(0) == Some(1)).await;
        assert_eq!(handler.calls(0), [0, 1, 1, 1], "nothing overtakes it");

        sink.complete(Ok(()));
        eventually("the partition continues", || cluster.committed(0) == Some(3)).await;
        assert_eq!(handler.calls(0), [0, 1, 1, 1, 2]);
        eventually("all are counted", || counts(&sub).handled >= 6).await;
        let counts = counts(&sub);
        assert_eq!((counts.dead_lettered, counts.dead_letter_failures, counts.handled), (1, 0, 6));
        assert_eq!((counts.failures, counts.skipped, counts.blocked), (3, 0, 0));
        let (topic, letter) = sink.letters().remove(0);
        assert_eq!(topic.as_str(), "dlq.billing");
        let headers = headers(&letter);
        for expected in [
            ("__zms.dlq.cluster", "a"),
            ("__zms.dlq.topic", "orders"),
            ("__zms.dlq.partition", "0"),
            ("__zms.dlq.offset", "1"),
            ("__zms.dlq.group", "billing"),
            ("__zms.dlq.attempts", "3"),
            ("__zms.dlq.error", "no such customer"),
        ] {
            assert!(headers.contains(&expected), "{expected:?} not in {headers:?}");
        }
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn failed_dead_letter_is_resent_without_calling_the_handler() {
    for blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(1);
        cluster.fill(0, 3);
        let (sink, handler) = (ScriptedSink::new(), PoisonedHandler::default());
        sink.respond_with([
            Response::Result(full()),
            Response::Nothing,
            Response::Panic,
            Response::Result(full()),
        ]);
        let sub = handler.subscribe(with_sink(&fixture, &sink), blocking);
        eventually("it is sent for the fifth time", || sink.in_flight() == 1).await;
        assert_eq!(counts(&sub).dead_letter_failures, 4);
        let trouble = partition(&sub, 0).trouble.unwrap();
        assert_eq!((trouble.offset, trouble.attempts), (1, 3));
        assert!(trouble.reason.contains("the dead letter topic is full"), "{trouble:?}");
        assert!(trouble.reason.contains("no such customer"), "{trouble:?}");
        assert_eq!(handler.calls(0), [0, 1, 1, 1]);
        eventually("the earlier offsets are committed", || cluster.committed(0) == Some(1)).await;

        sink.complete(Ok(()));
        eventually("the partition continues", || cluster.committed(0) == Some(3)).await;
        assert_eq!(handler.calls(0), [0, 1, 1, 1, 2]);
        assert_eq!(partition(&sub, 0).trouble, None);
        let letters = sink.letters();
        assert_eq!(letters.len(), 5);
        assert!(letters.windows(2).all(|pair| pair[0] == pair[1]), "the same letter each time");
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn handler_can_dead_letter_regardless_of_the_policy() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 3);
    let sink = ScriptedSink::new();
    sink.respond_with([Response::Result(Ok(()))]);
    let policy = RetryPolicy::new().dead_letter_topic("lost");
    let handler = |delivery: Delivery| async move {
        match delivery.offset() {
            1 => Outcome::dead_letter("unknown currency"),
            _ => Outcome::Done,
        }
    };
    let sub =
        now(fixture.subscriber().retry(policy).dead_letters(Arc::clone(&sink) as _).handle(handler)).unwrap();
    eventually("the partition continues", || cluster.committed(0) == Some(3)).await;
    let (topic, letter) = sink.letters().remove(0);
    assert_eq!(topic.as_str(), "lost");
    let headers = headers(&letter);
    assert!(headers.contains(&("__zms.dlq.error", "unknown currency")), "{headers:?}");
    assert!(headers.contains(&("__zms.dlq.attempts", "1")), "{headers:?}");
    assert_eq!((counts(&sub).failures, counts(&sub).retries), (1, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
}

#[tokio::test]
async fn panics_use_up_attempts_and_their_message_is_kept() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 1);
    let sink = ScriptedSink::new();
    sink.respond_with([Response::Result(Ok(()))]);
    let handler = |_: Delivery| -> Outcome { panic!("index out of bounds") };
    let sub = now(with_sink(&fixture, &sink).handle_blocking(handler)).unwrap();
    eventually("the message is dead-lettered", || cluster.committed(0) == Some(1)).await;
    assert_eq!((counts(&sub).panics, counts(&sub).dead_lettered), (3, 1));
    let (_, letter) = sink.letters().remove(0);
    assert!(headers(&letter).contains(&("__zms.dlq.error", "the handler panicked: index out of bounds")));
    sub.shutdown(TIMEOUT).await.unwrap();
}

/// Starts a member of partition 0 that waits for the acknowledgement of offset 1's dead letter.
async fn waiting(blocking: bool) -> (Fixture, Arc<FakeCluster>, Arc<ScriptedSink>, Subscription) {
    let (fixture, cluster) = Fixture::new(1);
    let cluster = cluster.manual_assignment();
    cluster.fill(0, 3);
    let sink = ScriptedSink::new();
    let subscriber = with_sink(&fixture, &sink).drain_limit(Duration::from_secs(100));
    let sub = PoisonedHandler::default().subscribe(subscriber, blocking);
    eventually("the member has joined", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign(vec![0]));
    eventually("a dead letter is in flight", || sink.in_flight() == 1).await;
    (fixture, cluster, sink, sub)
}

#[tokio::test]
async fn revocation_waits_for_a_dead_letter_in_flight() {
    for blocking in [false, true] {
        let (_fixture, cluster, sink, sub) = waiting(blocking).await;
        cluster.push_event(0, Event::Revoke(vec![0]));
        eventually("the partition is being revoked", || counts(&sub).revocations == 1).await;
        sink.complete(Ok(()));
        eventually("the letter's message is committed", || cluster.committed(0) == Some(2)).await;
        assert_eq!((counts(&sub).dead_lettered, counts(&sub).late_completions), (1, 0));
        sub.shutdown(TIMEOUT).await.unwrap();
    }
}

#[tokio::test]
async fn dead_letter_acknowledged_after_shutdown_is_not_committed() {
    for blocking in [false, true] {
        let (_fixture, cluster, sink, sub) = waiting(blocking).await;
        let ended = sub.shutdown(Duration::from_secs(2)).await;
        assert!(ended.is_err(), "the shutdown waits for the dead letter");
        eventually("the subscription is closed anyway", || sub.inspect().state == SubscriptionState::Closed)
            .await;
        sink.complete(Ok(()));
        eventually("the letter is counted", || counts(&sub).dead_lettered == 1).await;
        assert_eq!(cluster.committed(0), Some(1));
    }
}

#[tokio::test]
async fn dead_letter_backoff_delays_neither_revocation_nor_shutdown() {
    for blocking in [false, true] {
        let (fixture, cluster) = Fixture::new(1);
        let cluster = cluster.manual_assignment();
        cluster.fill(0, 2);
        let sink = ScriptedSink::new();
        sink.respond_with([Response::Result(full()), Response::Result(full())]);
        let slow = RetryPolicy::new()
            .attempts(1)
            .backoff(Duration::from_secs(3600), Duration::from_secs(3600))
            .then(Exhausted::DeadLetter);
        let subscriber = with_sink(&fixture, &sink).retry(slow).drain_limit(Duration::from_secs(100));
        let sub = PoisonedHandler::default().subscribe(subscriber, blocking);
        eventually("the member has joined", || !cluster.state().members.is_empty()).await;
        cluster.push_event(0, Event::Assign(vec![0]));
        eventually("it waits", || counts(&sub).dead_letter_failures == 1).await;
        cluster.push_event(0, Event::Revoke(vec![0]));
        cluster.push_event(0, Event::Assign(vec![0]));
        eventually("it waits again", || counts(&sub).dead_letter_failures == 2).await;
        sub.shutdown(TIMEOUT).await.unwrap();
        assert_eq!(cluster.committed(0), Some(1));
    }
}

#[tokio::test]
async fn without_a_sink_the_policy_is_rejected_and_a_dead_letter_blocks() {
    let (fixture, cluster) = Fixture::new(1);
    cluster.fill(0, 2);
    let refused = now(fixture.subscriber().retry(QUICK).handle(|_| async {})).unwrap_err().to_string();
    assert!(refused.contains("Subscriber::dead_letters"), "{refused}");

    let calls = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&calls);
    let handler = move |_: Delivery| {
        seen.fetch_add(1, SeqCst);
        Outcome::dead_letter("hopeless")
    };
    let sub = now(fixture.subscriber().retry(QUICK.then(Exhausted::Skip)).handle_blocking(handler)).unwrap();
    eventually("it has been tried", || counts(&sub).dead_letter_failures > 2).await;
    let trouble = partition(&sub, 0).trouble.unwrap();
    assert!(trouble.reason.contains("Subscriber::dead_letters"), "{trouble:?}");
    assert_eq!((calls.load(SeqCst), counts(&sub).handled), (1, 0));
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_ne!(cluster.committed(0), Some(1));
}

#[tokio::test]
async fn consumer_of_a_dead_letter_topic_needs_an_explicit_dead_letter_topic() {
    let (fixture, _) = Fixture::new(1);
    let sink = ScriptedSink::new();
    for (source, chosen) in [("dlq.orders", None), ("dlq.billing", None), ("lost", Some("lost"))] {
        fixture.change(|route| route.topic = TopicName::new(source).unwrap());
        let policy = chosen.map_or(QUICK, |topic| QUICK.dead_letter_topic(topic));
        let refused =
            now(with_sink(&fixture, &sink).retry(policy).handle(|_| async {})).unwrap_err().to_string();
        assert!(refused.contains("RetryPolicy::dead_letter_topic"), "{refused}");
    }
    let parked = with_sink(&fixture, &sink).retry(QUICK.dead_letter_topic("parked"));
    let sub = now(parked.handle(|_| async {})).unwrap();
    sub.shutdown(TIMEOUT).await.unwrap();
}
