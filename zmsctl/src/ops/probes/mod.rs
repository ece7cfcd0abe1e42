//! Checks a topic end to end, with numbered messages that are called probes.

pub(crate) mod guard;
pub(crate) mod loss_check;
pub(crate) mod tracker;
