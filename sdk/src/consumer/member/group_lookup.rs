//! Collects the facts for the choice of an assignor on a background thread.

use std::{sync::Arc, time::Duration};

use crossbeam_channel::RecvTimeoutError;
use tracing::{debug, warn};
use zms_core::{
    consumer::assignor::{Assignor, GroupFacts},
    metadata::{ClusterSpec, Format},
};

use crate::{
    engine::{ConsumerSpec, Engine, GroupDescription},
    routing::PeerReader,
    util::background::BackgroundQuery,
};

const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct GroupQuery {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) spec: ConsumerSpec,
    pub(crate) peers: Option<Arc<PeerReader>>,
    pub(crate) previous: Option<Assignor>,
    /// The other cluster of a running migration.
    pub(crate) other_cluster: Option<Arc<ClusterSpec>>,
    /// Set for a member, which queries the brokers only if it may be excluding a registered consumer.
    pub(crate) joined_with: Option<Assignor>,
}

/// A running [`GroupQuery`].
pub(crate) struct GroupLookup(Option<BackgroundQuery<GroupFacts>>);

impl GroupLookup {
    /// Returns the facts once they are complete. If the thread has failed, all of them are unknown.
    pub(crate) fn wait(&self, timeout: Duration) -> Option<GroupFacts> {
        let Some(query) = &self.0 else { return Some(GroupFacts::default()) };
        match query.recv_timeout(timeout) {
            Err(RecvTimeoutError::Timeout) => None,
            result => Some(result.unwrap_or_default()),
        }
    }
}

impl GroupQuery {
    pub(crate) fn start(self) -> GroupLookup {
        let query = BackgroundQuery::once("zms-assignor", move || self.run())
            .inspect_err(|error| warn!(%error, "cannot start a thread to look up the group's assignor"));
        GroupLookup(query.ok())
    }

    fn run(self) -> GroupFacts {
        let mut facts = GroupFacts::default();
        facts.previous = self.previous;
        facts.format = self.peers.as_ref().and_then(|reader| reader.format()).unwrap_or(Format::Json);
        // Only ZMS's Java client could require another assignor, and it cannot read this entry.
        if facts.format == Format::Json && self.joined_with == Some(Assignor::CooperativeSticky) {
            return facts;
        }
        facts.peers = self.peers.as_ref().and_then(|it| it.peers(REGISTRY_TIMEOUT)).unwrap_or_default();
        if self.joined_with.is_some_and(|current| facts.required_instead_of(current).is_none()) {
            return facts;
        }
        facts.group = self.describe(&self.spec.cluster);
        if facts.previous.is_none() && facts.live_assignor().is_none() {
            let other = self.other_cluster.as_ref().and_then(|cluster| self.describe(cluster));
            facts.previous = other.and_then(|group| Assignor::parse(group.live_assignor()?));
        }
        facts
    }

    fn describe(&self, cluster: &Arc<ClusterSpec>) -> Option<GroupDescription> {
        let spec = ConsumerSpec { cluster: Arc::clone(cluster), ..self.spec.clone() };
        self.engine.describe_group(&spec, DESCRIBE_TIMEOUT).unwrap_or_else(|error| {
            debug!(group = %spec.group, cluster = %cluster.name, %error, "cannot describe the group");
            None
        })
    }
}
