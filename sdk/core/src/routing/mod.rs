//! Routes of topics and groups, and their resolution from registry entries.

pub mod cutover;
pub mod resolve;
pub mod route;
