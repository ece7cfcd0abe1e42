//! Leaves the source open after the cutover, while producers that do not read the registry still use it.

use std::time::Duration;

use super::{
    Blocker, Safeguard, WriteState,
    context::{Decision, StepContext, wait},
    memory::Memory,
    without,
};

/// The source's log end offsets since they last changed. A resumed coordinator starts without them, and so
/// waits for the whole period again.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct QuietSource {
    ends: Vec<i64>,
    since: Duration,
    has_seen_write: bool,
}

#[cfg(all(test, not(loom)))]
impl super::Coordinator {
    /// The time since which the source has had no write.
    pub(crate) fn source_quiet_since(&self) -> Option<Duration> {
        self.memory.quiet_source.as_ref().map(|source| source.since)
    }
}

impl StepContext<'_> {
    /// Succeeds once the source has had no write for the period that the operator has asked for.
    pub(super) fn await_plain_producers(&self, memory: &mut Memory) -> Decision<()> {
        let Some(period) = self.migration().terms.awaits_producers else { return Ok(()) };
        // Once any part of the fence is set, sends fail anyway.
        if self.is_forced()
            || without(Safeguard::AwaitedProducers)
            || !matches!(self.state.writes(self.from)?, WriteState::Open { .. })
        {
            return Ok(());
        }
        let now = self.now.monotonic;
        let ends: Vec<_> = self.state.ends(self.from)?.iter().map(|ends| ends.high).collect();
        let has_seen_write = memory.quiet_source.take_if(|known| known.ends != ends).is_some();
        let source = memory.quiet_source.get_or_insert(QuietSource { ends, since: now, has_seen_write });
        let quiet = now.saturating_sub(source.since);
        if quiet >= period {
            return Ok(());
        }
        Err(wait(Blocker::AwaitingProducers {
            cluster: self.from.clone(),
            period,
            quiet,
            has_seen_write: source.has_seen_write,
            target: self.to.to_string(),
        }))
    }
}
