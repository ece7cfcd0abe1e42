//! Registry editing, migrations and failover, for `zmsctl` and the feature `operator` of `zms-sdk`.
//!
//! **This crate is internal, and any release may change it.** Depend on `zms-sdk` instead.

pub mod admin;
pub mod migration;
