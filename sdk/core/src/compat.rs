//! The module paths of version 0.1.0. They stay available, but are hidden from the documentation.

pub use crate::{
    consumer::{backpressure as flow, commit_metadata as progress, gradient, rate, run_queue, tracker},
    metadata::{self as meta, name, path, property},
    migration::registration,
    producer::{gate, hold, pool},
    routing::resolve,
    stats::{histogram, statistics},
    verify as sequence,
};

/// Routes, with the metadata types that version 0.1.0 defined beside them.
pub mod route {
    pub use crate::{
        metadata::{ChangeId, ClusterSpec, ConsumeFrom, NotAStart, SecretsMark},
        routing::route::*,
    };
}
