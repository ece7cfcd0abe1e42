//! Runs the previous release's `zmsctl` and SDK beside the current ones, in one registry on real servers.
//!
//! `ZMS_PREVIOUS_RELEASE` names the directory that holds that release's `zmsctl` and `retry_member`.
//! `ZMS_RELEASE_0_1_2` does the same for version 0.1.2.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod clients;
mod controllers;
mod migrations;
mod registry;
mod release;
mod restores;
mod retries;
mod retry_member;
