//! Typed handlers, timeouts, cancellation, streams, services and batches that wait.

mod batch_wait;
mod cancellation;
mod permanent;
mod service;
mod stream;
mod timeout;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use zms_sdk::{
    RetryPolicy, Subscriber,
    consumer::{DeadLetter, DeadLetterCallback, DeadLetterSink, Exhausted},
};

use crate::fixture::Fixture;

/// Longer than any test.
const NEVER: Duration = Duration::from_secs(3600);

/// A list that a test shares with its handler.
struct Seen<T>(Arc<Mutex<Vec<T>>>);

impl<T: Clone> Seen<T> {
    /// Returns two handles to one list.
    fn pair() -> (Self, Self) {
        let list = Arc::default();
        (Self(Arc::clone(&list)), Self(list))
    }

    fn push(&self, item: T) {
        self.0.lock().unwrap().push(item);
    }

    fn all(&self) -> Vec<T> {
        self.0.lock().unwrap().clone()
    }
}

/// The original offset, the attempts and the error of a dead letter.
type Letter = (i64, u32, String);

impl DeadLetterSink for Seen<Letter> {
    fn bury(&self, letter: DeadLetter, done: DeadLetterCallback) {
        let header = |name: &str| {
            let found = letter.message.headers().iter().find(|it| it.name == format!("__zms.dlq.{name}"));
            String::from_utf8(found.unwrap().value.as_deref().unwrap().to_vec()).unwrap()
        };
        self.push((header("offset").parse().unwrap(), header("attempts").parse().unwrap(), header("error")));
        done(Ok(()));
    }
}

fn quick(attempts: u32) -> RetryPolicy {
    RetryPolicy::new().attempts(attempts).backoff(Duration::from_millis(2), Duration::from_millis(5))
}

/// Returns a subscriber that dead-letters a message after `attempts`, and its dead letters.
fn with_dead_letters(fixture: &Fixture, attempts: u32) -> (Subscriber, Seen<Letter>) {
    let (letters, sink) = Seen::pair();
    let policy = quick(attempts).then(Exhausted::DeadLetter);
    (fixture.subscriber().retry(policy).dead_letters(Arc::new(sink)), letters)
}
