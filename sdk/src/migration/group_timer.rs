//! Measures how long after the topic each group switches to the target.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use zms_core::{metadata::name::GroupName, migration::ObservedState};

use super::report::GroupCutover;

/// The switch delays of a topic's groups. A run that starts after the cutover measures none.
#[derive(Debug, Default)]
pub(super) struct Following {
    was_before: bool,
    topic_went: Option<Instant>,
    groups: BTreeMap<GroupName, Duration>,
}

impl Following {
    pub(super) fn delays(&self) -> Vec<GroupCutover> {
        self.groups.iter().map(|(group, &after)| GroupCutover { group: group.clone(), after }).collect()
    }

    /// Called with every reading of the registry.
    pub(super) fn see(&mut self, world: &ObservedState) {
        let Some(record) = world.migration().filter(|record| record.is_running()) else {
            return;
        };
        if record.phase.is_before_the_flip() {
            self.was_before = true;
            return;
        }
        if !self.was_before {
            return;
        }
        let since = *self.topic_went.get_or_insert_with(Instant::now);
        let there = world.groups.iter().filter(|(_, node)| Some(&node.value.cluster) == record.to.as_ref());
        for (group, _) in there {
            self.groups.entry(group.clone()).or_insert_with(|| since.elapsed());
        }
    }
}
