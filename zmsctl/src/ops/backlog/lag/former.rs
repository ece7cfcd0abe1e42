//! Adds the former clusters that a group has not finished to its lag.

use zms_core::routing::history::{MustRead, Next, Visit};
use zms_sdk_client::{ClusterName, consumer::ConsumeFrom};

use super::{Part, Start, TopicLag};
use crate::{error::CommandError, ops::backlog::history::GroupHistory};

/// The clusters that were read to find one group's place in its topic's history.
#[derive(Default)]
pub(crate) struct FormerParts(pub(crate) Vec<Part>);

impl FormerParts {
    /// Moves the parts that count into `lag`, or returns the cluster that must be read first.
    pub(crate) fn add_to(&mut self, lag: &mut TopicLag, history: &GroupHistory) -> Option<ClusterName> {
        if lag.parts.iter().any(|part| part.offsets.is_replaying) {
            let reason =
                "a seek has yet to read the topic's former clusters, and its progress there is unknown";
            lag.failures.push(CommandError::Other(reason.to_owned()).into());
            return None;
        }
        let parts = || lag.parts.iter().chain(&self.0);
        let facts = parts().map(|part| (part.cluster.clone(), part.offsets.facts())).collect();
        let steps = match history.steps(&facts) {
            Ok(steps) => steps,
            Err(MustRead(cluster)) => return Some(cluster),
        };
        let visits = steps.iter().filter_map(|step| match step {
            Next::Read(visit) | Next::Follow(visit) => Some(visit),
            Next::Report(_) => None,
        });
        if let Some(unread) = visits.clone().find(|visit| !facts.contains_key(&visit.stay.cluster)) {
            return Some(unread.stay.cluster.clone());
        }
        let mut counted = Vec::new();
        for visit @ Visit { stay, .. } in visits {
            // A part reaches to the log's end, so it includes the later stays there.
            if counted.contains(&&stay.cluster) {
                continue;
            }
            counted.push(&stay.cluster);
            let may_skip = visit.start.is_none() && history.consume_from != ConsumeFrom::Earliest;
            let fallback = visit.start.iter().flatten().copied().map(Some).collect();
            if let Some(part) = self.0.extract_if(.., |part| part.cluster == stay.cluster).next() {
                lag.parts.push(Part { start: Start { floor: Vec::new(), fallback, may_skip }, ..part });
            } else if let Some(part) = lag.parts.iter_mut().find(|part| part.cluster == stay.cluster)
                && visit.start.is_some()
                && part.start.fallback.is_empty()
            {
                (part.start.fallback, part.start.may_skip) = (fallback, may_skip);
            }
        }
        None
    }
}
