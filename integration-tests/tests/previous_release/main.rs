//! Runs the previous release's `zmsctl` beside the current one, in one registry on real servers.
//!
//! `ZMS_PREVIOUS_RELEASE` names the directory that holds that program.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod clients;
mod controllers;
mod migrations;
mod registry;
mod release;
