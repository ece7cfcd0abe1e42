//! Reads and replays a group's dead letters.
//!
//! [`source`] finds the logs of the dead-letter topic on all clusters, [`reader`] merges them into one
//! sequence, and [`selection`] filters it. [`replay`] sends letters again, [`audience`] finds who receives
//! them, and [`recent`] serves the web page. The letters and the record of replayed ones are in
//! [`crate::ops::backlog::failures`], which also counts them.

pub(crate) mod audience;
pub(crate) mod journal;
pub(crate) mod reader;
pub(crate) mod recent;
pub(crate) mod replay;
pub(crate) mod selection;
pub(crate) mod source;
