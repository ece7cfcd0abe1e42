//! Collects the facts for the choice of an assignor in the background.
//!
//! Every member repeats this every few seconds, so a thread is started only if the brokers must be asked.

use std::{
    sync::{Arc, mpsc},
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, warn};
use zms_core::{
    consumer::assignor::{Assignor, GroupFacts, Peer},
    metadata::{ClusterSpec, Format},
    text::escaped,
};

use crate::{
    engine::{ConsumerSpec, Engine, GroupDescription},
    routing::PeerReader,
    util::background::BackgroundQuery,
};

const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct GroupQuery {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) spec: ConsumerSpec,
    pub(crate) peers: Option<Arc<PeerReader>>,
    pub(crate) previous: Option<Assignor>,
    /// The other cluster of a running migration.
    pub(crate) other_cluster: Option<Arc<ClusterSpec>>,
    /// Set for a member, which queries the brokers only if it may be excluding a registered consumer.
    pub(crate) joined_with: Option<Assignor>,
    /// Called when the lookup can advance.
    pub(crate) waker: Waker,
}

/// A running [`GroupQuery`].
pub(crate) struct GroupLookup(Box<Stage>);

enum Stage {
    /// Reads the format of the group's entry.
    Starting(GroupQuery),
    /// Reads the registrations until `deadline`. `peers` is `None` if they are not read.
    Listing {
        query: GroupQuery,
        facts: GroupFacts,
        peers: Option<mpsc::Receiver<Vec<Peer>>>,
        deadline: Instant,
    },
    /// Asks the brokers. `None` if the thread could not be started.
    Describing(Option<BackgroundQuery<GroupFacts>>),
}

impl GroupLookup {
    /// Returns the facts once they are complete, without blocking. If the thread has failed, all of them are unknown.
    pub(crate) fn poll(&mut self) -> Option<GroupFacts> {
        match &mut *self.0 {
            Stage::Starting(query) => {
                *self.0 = query.list_peers()?;
                self.poll()
            }
            Stage::Listing { query, facts, peers, deadline } => {
                match peers.as_ref().map(mpsc::Receiver::try_recv) {
                    Some(Err(mpsc::TryRecvError::Empty)) if Instant::now() < *deadline => return None,
                    listed => facts.peers = listed.and_then(Result::ok).unwrap_or_default(),
                }
                let facts = std::mem::take(facts);
                if query.joined_with.is_some_and(|current| facts.required_instead_of(current).is_none()) {
                    return Some(facts);
                }
                let (waker, query) = (query.waker.clone(), query.clone());
                let thread = BackgroundQuery::once("zms-assignor", waker, move || query.ask_brokers(facts))
                    .inspect_err(|error| {
                        warn!(error = %escaped(&error),
                            "cannot start a thread to look up the group's assignor");
                    });
                *self.0 = Stage::Describing(thread.ok());
                self.poll()
            }
            Stage::Describing(thread) => match thread.as_ref().map(BackgroundQuery::try_recv) {
                Some(Err(TryRecvError::Empty)) => None,
                result => Some(result.and_then(Result::ok).unwrap_or_default()),
            },
        }
    }
}

impl GroupQuery {
    /// Returns the lookup, which starts at its first poll.
    pub(crate) fn start(self) -> GroupLookup {
        GroupLookup(Box::new(Stage::Starting(self)))
    }

    /// Returns `None` if the entry's format cannot be read at the moment.
    fn list_peers(&self) -> Option<Stage> {
        let Poll::Ready(format) = self.peers.as_ref().map_or(Poll::Ready(None), |it| it.format()) else {
            return None;
        };
        let mut facts = GroupFacts::default();
        facts.previous = self.previous;
        facts.format = format.unwrap_or(Format::Json);
        // Only ZMS's Java client could require another assignor, and it cannot read this entry.
        let is_settled =
            facts.format == Format::Json && self.joined_with == Some(Assignor::CooperativeSticky);
        let peers = self.peers.as_ref().filter(|_| !is_settled).and_then(|it| it.list(self.waker.clone()));
        Some(Stage::Listing {
            query: self.clone(),
            facts,
            peers,
            deadline: Instant::now() + REGISTRY_TIMEOUT,
        })
    }

    fn ask_brokers(&self, mut facts: GroupFacts) -> GroupFacts {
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
            debug!(group = %spec.group, cluster = %cluster.name, error = %escaped(&error),
                "cannot describe the group");
            None
        })
    }
}
