//! Serde helpers for status types. Durations and times are written as integers.

use std::{
    fmt::Display,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Serialize, Serializer};

pub(crate) fn millis<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(as_millis(*duration))
}

pub(crate) fn micros<S: Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX))
}

#[expect(clippy::ref_option, reason = "serde passes the field by reference")]
pub(crate) fn some_millis<S: Serializer>(duration: &Option<Duration>, to: S) -> Result<S::Ok, S::Error> {
    duration.map(as_millis).serialize(to)
}

/// Writes milliseconds since the Unix epoch.
pub(crate) fn time<S: Serializer>(time: &SystemTime, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(as_millis(time.duration_since(UNIX_EPOCH).unwrap_or_default()))
}

/// Writes milliseconds since the Unix epoch.
#[expect(clippy::ref_option, reason = "serde passes the field by reference")]
pub(crate) fn some_time<S: Serializer>(at: &Option<SystemTime>, to: S) -> Result<S::Ok, S::Error> {
    at.map(|at| as_millis(at.duration_since(UNIX_EPOCH).unwrap_or_default())).serialize(to)
}

pub(crate) fn text<T: Display, S: Serializer>(shown: &T, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(shown)
}

pub(crate) fn texts<T: Display, S: Serializer>(shown: &[T], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(shown.iter().map(ToString::to_string))
}

#[expect(clippy::ref_option, reason = "serde passes the field by reference")]
pub(crate) fn some_text<T: Display, S: Serializer>(shown: &Option<T>, to: S) -> Result<S::Ok, S::Error> {
    shown.as_ref().map(ToString::to_string).serialize(to)
}

/// Writes hex digits, because many JSON parsers keep only 53 bits of a number.
#[expect(clippy::ref_option, reason = "serde passes the field by reference")]
pub(crate) fn some_hash<S: Serializer>(hash: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
    hash.map(|hash| format!("{hash:016x}")).serialize(to)
}

fn as_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
