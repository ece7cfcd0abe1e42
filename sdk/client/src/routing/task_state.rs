//! Coalesces change events, so that an entry has at most one reconciler task and misses no change.

/// The state of an entry's reconciler task.
///
/// Event handlers call [`TaskState::mark_dirty`]. The task calls [`TaskState::begin`] before each round and [`TaskState::finish`]
/// after it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TaskState {
    /// No task is running.
    #[default]
    Idle,
    /// The current round started after the last change.
    Running,
    /// A change arrived that the task may not have seen.
    RunningAgain,
}

impl TaskState {
    /// Records a change. Returns `true` if the caller must spawn a task.
    #[must_use]
    pub(super) fn mark_dirty(&mut self) -> bool {
        let start = *self == Self::Idle;
        *self = Self::RunningAgain;
        start
    }

    /// Starts a round, which covers all changes so far.
    pub(super) fn begin(&mut self) {
        *self = Self::Running;
    }

    /// Ends a round. Returns `true` if another one is needed; otherwise the task must exit.
    #[must_use]
    pub(super) fn finish(&mut self) -> bool {
        let again = *self == Self::RunningAgain;
        if !again {
            *self = Self::Idle;
        }
        again
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn changes_during_a_round_cause_exactly_one_more_round() {
        let mut work = TaskState::default();
        assert!(work.mark_dirty());
        work.begin();
        assert!(!work.mark_dirty());
        assert!(!work.mark_dirty());
        assert!(work.finish());
        work.begin();
        assert!(!work.finish());
        assert_eq!(work, TaskState::Idle);
    }

    proptest! {
        /// In any interleaving there is at most one task, and it exits only if a round started after the last change.
        #[test]
        fn no_change_is_lost_and_no_second_task_starts(steps in prop::collection::vec(any::<bool>(), 0..200)) {
            let (mut work, mut tasks, mut in_round) = (TaskState::default(), 0, false);
            let mut unserved = false;
            for is_mark in steps {
                if is_mark {
                    unserved = true;
                    tasks += u32::from(work.mark_dirty());
                } else if tasks > 0 && !in_round {
                    work.begin();
                    (in_round, unserved) = (true, false);
                } else if tasks > 0 {
                    in_round = false;
                    tasks -= u32::from(!work.finish());
                }
                prop_assert!(tasks <= 1);
                prop_assert!(tasks == 1 || !unserved);
            }
        }
    }
}
