//! Servers with TLS and SASL. Credentials are references, rotate at runtime and never appear in any output.

#![cfg(feature = "ssl")]
#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod kafka;
mod logs;
#[path = "../servers/registry/support.rs"]
mod registry_support;
mod zookeeper;

use zms_integration_tests::services::certificates;

/// Part of every password.
const SECRET: &str = "hunter2";
