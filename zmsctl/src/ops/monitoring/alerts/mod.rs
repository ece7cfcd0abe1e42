//! Measures and evaluates alert rules.

pub(crate) mod alert;
pub(crate) mod loads;
pub(crate) mod metric;
pub(crate) mod rule;
pub(crate) mod sources;
pub(crate) mod wildcard;
