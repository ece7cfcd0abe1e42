//! Publishes the dead letters of a handle's subscriptions.

use std::sync::Arc;

use zms_core::zmsctl;

use crate::{
    consumer::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink},
    engine::FailureKind,
    producer::{Demand, Producer, Resolver, SendError},
    routing::ResolveError,
};

/// Sends dead letters through the handle's producers.
///
/// It holds the producers rather than the handle, which a subscription must not keep open by itself.
/// [`Zms::close`](super::Zms::close) closes the producers only after the subscriptions have stopped.
pub(super) struct DeadLetterSender(pub(super) Arc<Resolver>);

impl DeadLetterSink for DeadLetterSender {
    fn bury(&self, letter: DeadLetter, done: DeadLetterCallback) {
        let DeadLetter { topic, message } = letter;
        match self.0.resolve(topic.as_str(), Demand::Detached).map(Producer::new) {
            Ok(producer) => producer.try_send_with(message, move |sent| {
                done(sent.map(drop).map_err(|error| send_failed(&error)));
            }),
            Err(error) => done(Err(unresolved(topic.as_str(), &error))),
        }
    }
}

fn unresolved(topic: &str, error: &ResolveError) -> DeadLetterError {
    let create = match error {
        ResolveError::UnknownTopic { .. } => format!(
            ", or create and register it with `{}`",
            zmsctl!("topic create {} --cluster <cluster> --partitions <number> --register", topic)
        ),
        _ => String::new(),
    };
    DeadLetterError::new(format!("{error}{create}"))
}

fn send_failed(error: &SendError) -> DeadLetterError {
    if let SendError::Unresolved { topic, source, .. } = error {
        return unresolved(topic, source);
    }
    let too_large =
        matches!(error, SendError::TooLarge { .. } | SendError::NotSent { kind: FailureKind::TooLarge, .. });
    let remedy = if too_large {
        "; a dead letter or a retry adds headers to its message: raise the topic's max.message.bytes and, if necessary, the producer's size limit"
    } else {
        ""
    };
    DeadLetterError::new(format!("{error}{remedy}"))
}
