//! Looks at how far a whole group is on the two clusters of a move.

use std::{io, sync::Arc, thread, time::Duration};

use crossbeam_channel::{Receiver, bounded};
use zms_core::{
    consumer::commit_metadata::CommitMetadata,
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
    },
    migration::{StartRule, Watch},
    routing::route::GroupRoute,
};

use super::place::{elsewhere, place_on};
use crate::engine::{ClusterAdmin, CommittedOffset, Engine, EngineError, FailureKind};

/// Limit on each question.
const LIMIT: Duration = Duration::from_secs(2);

/// The group's committed positions, by partition: on the source, and on the target.
pub(super) struct Sight {
    pub(super) from: Vec<Option<i64>>,
    pub(super) to: Vec<Option<i64>>,
}

/// On a thread of its own, as a question may take long. It looks again whenever what it saw was taken, and ends after an
/// error, or when it is dropped.
pub(super) struct Lookout {
    pub(super) watch: Watch,
    sights: Receiver<Result<Sight, EngineError>>,
}

impl Lookout {
    pub(super) fn start(engine: Arc<dyn Engine>, route: &GroupRoute, watch: Watch) -> io::Result<Self> {
        let (seen, sights) = bounded(0);
        let side = |cluster| elsewhere(route, cluster);
        let (from, to) = (side(&watch.from), side(&watch.to));
        let start = to.as_ref().and_then(|to| place_on(to).start);
        let question = Question {
            group: route.group.clone(),
            topic: route.topic.clone(),
            partitions: [watch.drain_to.len(), watch.start_at.len()],
            start,
        };
        thread::Builder::new().name(format!("zms-{}-look", route.group)).spawn(move || {
            let admin = |route: Option<Arc<GroupRoute>>| {
                open(&*engine, route.as_deref().map(|route| &*route.cluster))
            };
            let admins = admin(from).and_then(|from| Ok([from, admin(to)?]));
            loop {
                let sight = admins.as_ref().map_err(Clone::clone).and_then(|admins| question.ask(admins));
                let is_over = sight.is_err();
                if seen.send(sight).is_err() || is_over {
                    return;
                }
            }
        })?;
        Ok(Self { watch, sights })
    }

    /// What it saw last, if it has looked since this was last asked.
    pub(super) fn take(&self) -> Option<Result<Sight, EngineError>> {
        self.sights.try_recv().ok()
    }
}

fn open(engine: &dyn Engine, cluster: Option<&ClusterSpec>) -> Result<Arc<dyn ClusterAdmin>, EngineError> {
    let other = |reason| EngineError { kind: FailureKind::Other, reason };
    let cluster = cluster.ok_or_else(|| other("the entry of a cluster cannot be used".to_owned()))?;
    engine.open_admin(cluster).map_err(|error| other(error.to_string()))
}

struct Question {
    group: GroupName,
    topic: TopicName,
    /// On the source, and on the target.
    partitions: [usize; 2],
    /// How positions on the target are found.
    start: Option<StartRule>,
}

impl Question {
    fn ask(&self, [from, to]: &[Arc<dyn ClusterAdmin>; 2]) -> Result<Sight, EngineError> {
        let from = from.committed(&self.group, &self.topic, LIMIT)?;
        let mut to = to.committed(&self.group, &self.topic, LIMIT)?;
        to.retain(|position| !self.is_void(position));
        let [sources, targets] = self.partitions;
        Ok(Sight { from: by_partition(&from, sources), to: by_partition(&to, targets) })
    }

    /// Committed by a move that was aborted.
    fn is_void(&self, position: &CommittedOffset) -> bool {
        let tag =
            CommitMetadata::decode(position.offset, &position.metadata).and_then(|progress| progress.start);
        tag.is_some_and(|tag| self.start.as_ref().is_some_and(|start| start.voids(&tag)))
    }
}

fn by_partition(positions: &[CommittedOffset], partitions: usize) -> Vec<Option<i64>> {
    let mut offsets = vec![None; partitions];
    for position in positions {
        let index = usize::try_from(position.partition).ok();
        if let Some(offset) = index.and_then(|index| offsets.get_mut(index)) {
            *offset = Some(position.offset);
        }
    }
    offsets
}
