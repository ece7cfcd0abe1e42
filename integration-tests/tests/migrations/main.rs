//! Migrations under load, with old brokers, ACLs, replicas and third-party clients, and the tests beside ZMS.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod assumptions;
mod axum_orders;
mod backlog;
mod cli;
mod documented_acls;
mod exactly_once;
mod fence;
mod history;
mod java_kafka_interop;
mod java_zms;
mod managed;
mod manual_switch;
mod one_history;
mod pipeline;
mod pools;
mod preflight;
mod preflight_access;
mod recovery;
mod replicas;
mod restore;
mod target;
mod unattended;
mod under_load;
mod verification;
mod versions;
