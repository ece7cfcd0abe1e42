//! Measures the installation while it runs.
//!
//! [`traffic`] serves `top`, [`alerts`] serves `watch`, and [`probes`] serves `verify`. The other modules keep
//! the page and the metrics of `serve` up to date.

pub(crate) mod alerts;
pub(crate) mod collect;
pub(crate) mod details;
pub(crate) mod history;
pub(crate) mod probes;
pub(crate) mod store;
pub(crate) mod traffic;
