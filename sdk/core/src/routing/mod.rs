//! Routes of topics and groups, and their resolution from registry entries.

pub mod cutover;
pub mod history;
pub mod resolve;
pub mod route;
