//! Sets up the retry and dead-letter topics of groups, and replays dead letters.

pub(crate) mod letters;
pub(crate) mod links;
