//! Carrying a seek out, on the poll thread.

use std::time::Duration;

use tracing::{info, warn};
use zms_core::consumer::start_offset::StartOffset;

use super::{Member, PollDirective};
use crate::{
    consumer::{
        control::seek_queue::{SeekError, SeekRequest, SeekTo},
        partition::{assigned::AssignedPartitions, log_ranges::log_ranges},
    },
    engine::{ConsumerControl, EngineError, FailureKind, LogRange},
};

/// Limit on asking the broker where to go on.
const LIMIT: Duration = Duration::from_secs(2);

impl Member {
    /// Carries the order out and answers it.
    pub(crate) fn seek(&mut self, order: SeekRequest, directive: PollDirective) {
        let SeekRequest { partition, to, answer } = order;
        let done = self.try_seek(partition, to, directive);
        // Whoever gave the order may have gone.
        let _ = answer.send(done);
    }

    fn try_seek(&mut self, partition: i32, to: SeekTo, directive: PollDirective) -> Result<i64, SeekError> {
        let group = || self.target.route.group.clone();
        let not_held = || SeekError::NotHeld { group: group(), partition };
        if !self.assigned.states().contains_key(&partition) {
            return Err(not_held());
        }
        let offset = find(self.control(), partition, to).map_err(|error| SeekError::NoAnswer {
            group: group(),
            partition,
            reason: error.to_string(),
        })?;
        if !self.assigned.restart(partition, offset) {
            return Err(not_held());
        }
        info!(group = %self.target.route.group, cluster = %self.target.route.cluster.name, topic = %self.target.route.topic, partition, offset,
              "handling goes on elsewhere, as ordered");
        self.settle(directive);
        Ok(offset)
    }
}

/// The offset that is meant.
fn find(control: &dyn ConsumerControl, partition: i32, to: SeekTo) -> Result<i64, EngineError> {
    let silence = || EngineError { kind: FailureKind::Unreachable, reason: "no answer in time".to_owned() };
    let (logs, failure) = log_ranges(control, &[partition], LIMIT);
    let Some(&LogRange { low, high }) = logs.get(&partition) else {
        return Err(failure.unwrap_or_else(silence));
    };
    match to {
        SeekTo::Earliest => Ok(low),
        SeekTo::Latest => Ok(high),
        SeekTo::Offset(offset) => Ok(offset.clamp(low, high.max(low))),
        SeekTo::Timestamp(millis) => {
            let found = control.offsets_for_times(&[partition], millis, LIMIT)?;
            let (_, offset) = found.into_iter().find(|(found, _)| *found == partition).ok_or_else(silence)?;
            Ok(offset.map_or(high, |offset| offset.max(low)))
        }
    }
}

impl AssignedPartitions {
    /// Has a partition that is held begin anew at `offset`: its work so far counts no longer. Its position is committed
    /// with the next commit, whatever it was. Whether the partition is held.
    fn restart(&self, partition: i32, offset: i64) -> bool {
        let mut slots = self.states();
        let Some(slot) = slots.get_mut(&partition) else { return false };
        if let Some(old) = slot.assignment.take() {
            old.stop();
            old.progress().tracker.close();
            let position = old.progress().tracker.position();
            if offset > position {
                let records = offset.abs_diff(position);
                self.shared.stats.passed_over_seek.add_u64(records);
                warn!(group = %self.origin.group, cluster = %self.origin.cluster, topic = %self.origin.topic, partition,
                      offset, records, "the seek passes over unhandled records");
            }
        }
        slot.assignment = Some(self.open(partition, StartOffset::uncommitted(offset)));
        slot.seek = true;
        self.request_purge();
        true
    }
}
