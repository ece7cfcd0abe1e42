//! Runs the previous release's `zmsctl` and SDK beside the current ones, in one registry on real servers.
//!
//! `ZMS_PREVIOUS_RELEASE` names the directory that holds that release's `zmsctl`.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod clients;
mod release;
mod rolling_upgrade;
