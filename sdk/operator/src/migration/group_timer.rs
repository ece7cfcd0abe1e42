//! Measures how long after the topic each group switches to the target.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use zms_core::{metadata::name::GroupName, migration::ObservedState};

use super::report::GroupCutover;

/// The switch delays of a topic's groups. A run that starts after the cutover measures none.
#[derive(Debug, Default)]
pub(super) struct GroupTimer {
    saw_pre_cutover: bool,
    cutover_at: Option<Instant>,
    groups: BTreeMap<GroupName, Duration>,
}

impl GroupTimer {
    pub(super) fn delays(&self) -> Vec<GroupCutover> {
        self.groups.iter().map(|(group, &after)| GroupCutover { group: group.clone(), after }).collect()
    }

    /// Called with every reading of the registry.
    pub(super) fn observe(&mut self, state: &ObservedState) {
        let Some(record) = state.migration().filter(|record| record.is_running()) else {
            return;
        };
        if record.phase.is_before_the_flip() {
            self.saw_pre_cutover = true;
            return;
        }
        if !self.saw_pre_cutover {
            return;
        }
        let since = *self.cutover_at.get_or_insert_with(Instant::now);
        let there = state.groups.iter().filter(|(_, node)| Some(&node.value.cluster) == record.to.as_ref());
        for (group, _) in there {
            self.groups.entry(group.clone()).or_insert_with(|| since.elapsed());
        }
    }
}
