//! The handle as the sender of its subscriptions' dead letters.

use std::sync::Arc;

use crate::{
    consumer::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink},
    engine::FailureKind,
    producer::{Demand, Resolver, SendError},
    routing::ResolveError,
};

/// Sends letters by topic name through the handle's own producers.
///
/// It keeps them, and not the handle: subscriptions that outlive the last clone of their handle can still bury, and
/// [`Zms::close`](super::Zms::close) closes the producers only after the subscriptions have ended.
pub(super) struct DeadLetterSender {
    resolver: Arc<Resolver>,
}

impl DeadLetterSender {
    pub(super) fn new(resolver: Arc<Resolver>) -> Self {
        Self { resolver }
    }
}

impl DeadLetterSink for Arc<DeadLetterSender> {
    fn bury(&self, letter: DeadLetter, done: DeadLetterCallback) {
        let DeadLetter { topic, message } = letter;
        match self.resolver.producer(topic.as_str(), Demand::Detached) {
            Ok(producer) => producer
                .try_send_with(message, move |sent| done(sent.map(drop).map_err(|error| unsent(&error)))),
            Err(error) => done(Err(unresolved(topic.as_str(), &error))),
        }
    }
}

fn unresolved(topic: &str, error: &ResolveError) -> DeadLetterError {
    let create = match error {
        ResolveError::UnknownTopic { .. } => format!(
            ", or create and add it at once with `zmsctl topic create {topic} --cluster <cluster> --partitions <number> --register`"
        ),
        _ => String::new(),
    };
    DeadLetterError::new(format!("{error}{create}"))
}

fn unsent(error: &SendError) -> DeadLetterError {
    if let SendError::Unresolved { topic, source, .. } = error {
        return unresolved(topic, source);
    }
    let too_large =
        matches!(error, SendError::TooLarge { .. } | SendError::NotSent { kind: FailureKind::TooLarge, .. });
    let remedy = if too_large {
        "; a letter is larger than its message by some headers: raise max.message.bytes of the topic, and the limit of the producers' settings if that is what stands in the way"
    } else {
        ""
    };
    DeadLetterError::new(format!("{error}{remedy}"))
}
