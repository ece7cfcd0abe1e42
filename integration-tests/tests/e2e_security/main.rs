//! Servers behind TLS and SASL: credentials by reference, changed while services run, and shown nowhere.

#![cfg(feature = "ssl")]
#![allow(clippy::unwrap_used, reason = "what fails in a helper fails the test")]

mod kafka;
mod logs;
#[path = "../e2e/registry_support.rs"]
mod registry_support;
mod zookeeper;

use registry_support::TIMEOUT;
use zms_integration_tests::services::certificates;

/// Part of every password.
const SECRET: &str = "hunter2";
