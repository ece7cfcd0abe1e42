//! Scenarios with many topics or groups. Each can keep two cores busy, which would make the tests beside it
//! miss their deadlines, so they run one at a time.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod clients;
mod pool;
mod registrations;
mod serve;
#[cfg(target_os = "linux")]
mod threads;
