//! Renders results as tables or JSON, and writes them with control characters escaped.

pub(crate) mod message;
pub(crate) mod placement;
pub(crate) mod print;
pub(crate) mod removal;
pub(crate) mod subscription;
pub(crate) mod view;
pub(crate) mod warnings;
