//! Keeps the state of the whole installation up to date, for the page and the metrics of `zmsctl serve`.

pub(crate) mod collect;
pub(crate) mod details;
pub(crate) mod history;
pub(crate) mod store;
