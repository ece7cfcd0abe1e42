//! The settings with which a seek reads offsets on the later clusters of a topic.

use std::sync::Arc;

use zms_core::routing::history::Stay;

use crate::engine::{ConsumerSpec, Engine};

/// A stay that follows the one that the consumer reads.
pub(crate) struct LaterStay {
    pub(crate) stay: Stay,
    pub(crate) engine: Arc<dyn Engine>,
    /// The settings of a client that joins no group, or the reason why the cluster's entry is not usable.
    pub(crate) spec: Result<ConsumerSpec, String>,
}
