//! Checks that client properties are consistent with each other.

use std::collections::BTreeMap;

use super::error::{ProducerConfigError, conflict, invalid};

/// The numeric properties that constrain each other. Times are in milliseconds.
pub(crate) struct NumericProperties {
    pub(crate) linger: u64,
    pub(crate) delivery_timeout: u64,
    request_timeout: u64,
    pub(crate) batch_size: u64,
    pub(crate) max_message: u64,
}

impl NumericProperties {
    pub(crate) fn read<'a>(value: impl Fn(&str) -> Option<&'a String>) -> Result<Self, ProducerConfigError> {
        let number = |name: &str, default: u64| match value(name) {
            None => Ok(default),
            // librdkafka accepts fractions of a millisecond for the linger time.
            Some(text) => text
                .parse::<u64>()
                .ok()
                .or_else(|| text.split_once('.').and_then(|(whole, _)| whole.parse().ok()))
                .ok_or_else(|| invalid(name, text, "a number")),
        };
        let max_message = number("message.max.bytes", 1_000_000)?;
        Ok(Self {
            linger: number("linger.ms", 5)?,
            delivery_timeout: number("message.timeout.ms", 300_000)?,
            request_timeout: number("request.timeout.ms", 30_000)?,
            batch_size: number("batch.size", max_message.min(1_000_000))?,
            max_message,
        })
    }

    pub(crate) fn check(&self, share: usize) -> Result<(), ProducerConfigError> {
        let ms = |value: u64| format!("{value} ms");
        let bytes = |value: u64| format!("{value} bytes");
        // librdkafka reads 0 as "no timeout", but every send must complete.
        if self.delivery_timeout == 0 {
            return Err(invalid("message.timeout.ms", "0", "at least 1 ms"));
        }
        if self.linger >= self.delivery_timeout {
            return Err(conflict(
                "messages would time out before they are sent; linger must be below the delivery timeout",
                ("linger.ms", ms(self.linger)),
                ("message.timeout.ms", ms(self.delivery_timeout)),
            ));
        }
        if self.linger.saturating_add(self.request_timeout) > self.delivery_timeout {
            return Err(conflict(
                "request timeout plus linger must not exceed the delivery timeout",
                ("request.timeout.ms plus linger.ms", ms(self.request_timeout.saturating_add(self.linger))),
                ("message.timeout.ms", ms(self.delivery_timeout)),
            ));
        }
        if self.batch_size > self.max_message {
            return Err(conflict(
                "a full batch could not be sent; the batch must not exceed the largest message",
                ("batch.size", bytes(self.batch_size)),
                ("message.max.bytes", bytes(self.max_message)),
            ));
        }
        check_max_message(usize::try_from(self.max_message).unwrap_or(usize::MAX), share)
    }
}

/// Checks that the largest message fits in `share`, the bytes that one topic may use in the send buffer.
pub(crate) fn check_max_message(message: usize, share: usize) -> Result<(), ProducerConfigError> {
    if message <= share {
        return Ok(());
    }
    Err(conflict(
        "the largest message would never be admitted; raise the buffer",
        ("message.max.bytes", format!("{message} bytes")),
        ("a topic's share of the send buffer", format!("{share} bytes")),
    ))
}

pub(crate) fn check_idempotence(properties: &BTreeMap<String, String>) -> Result<(), ProducerConfigError> {
    let value = |name: &str| properties.get(name).map_or("", String::as_str);
    if value("enable.idempotence") != "true" {
        return Ok(());
    }
    let rule = "an idempotent producer requires this; use the profile custom to go without";
    if !matches!(value("acks"), "all" | "-1") {
        return Err(conflict(rule, ("acks", value("acks").to_owned()), ("needed", "all".to_owned())));
    }
    let in_flight = value("max.in.flight.requests.per.connection");
    if !in_flight.is_empty() && !in_flight.parse().is_ok_and(|n: u32| (1..=5).contains(&n)) {
        let left = ("max.in.flight.requests.per.connection", in_flight.to_owned());
        return Err(conflict(rule, left, ("needed", "1 to 5".to_owned())));
    }
    Ok(())
}
