//! The native part of the Python package `zms`. `zms/_native.pyi` has its signatures.
//!
//! Only Python's own threads run Python code. They take the results of the SDK's threads from a queue, so
//! those never wait for the interpreter's lock and cannot touch an interpreter that is exiting.

#![allow(clippy::needless_pass_by_value, reason = "PyO3 passes arguments by value")]

mod client;
mod delivery;
mod events;
mod message;
mod pending;
mod sandbox;
mod subscription;
mod value;
mod worker;

#[pyo3::pymodule]
mod _native {
    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");

    #[pymodule_export]
    use crate::{
        client::{Client, check_process, connect, metrics},
        delivery::{Delivery, messaging_system},
        events::{Events, set_log_level},
        message::check_options,
        pending::{Pending, sleep_with},
        sandbox::{Sandbox, start_sandbox},
        subscription::{Assignment, Subscription},
        value::Receipt,
        worker::Worker,
    };
}
