//! One scenario of the slow target `rocketmq`, for `./dev test`. It needs a process of its own, which moves
//! into a network namespace.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

#[path = "rocketmq/round_trip.rs"]
mod round_trip;
#[allow(dead_code, reason = "the other scenarios use the rest")]
#[path = "rocketmq/site.rs"]
mod site;
