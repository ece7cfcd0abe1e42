//! Keeps an unregistered producer that has failed one cutover attempt from causing further pauses.
//!
//! Before the next readiness check, the coordinator reads the source's log end offsets twice. The producers
//! answer the check with the offsets that were acknowledged to them. If those leave a gap between the two
//! readings, the other producer still writes. This only postpones an attempt, whose own rules stay the same.

use std::{ops::Range, time::Duration};

use super::{
    Blocker,
    context::{Decision, StepContext, wait},
    memory::Memory,
    readiness::ReadinessMemory,
};

/// The time between the two readings, in quiet periods.
const PERIODS: u32 = 5;
/// Producers report only the offsets of the last two seconds.
const MAX_WINDOW: Duration = Duration::from_millis(500);
/// After this time the coordinator makes an attempt anyway, because a producer with `acks=0` or very many
/// batches leaves gaps too.
const MAX_WAIT: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct SuspectedWriter {
    /// When an attempt last found it.
    found_at: Duration,
    stage: Stage,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Stage {
    Due,
    Watching {
        starts: Vec<i64>,
        until: Duration,
    },
    /// The offsets between the two readings, by partition.
    Checking(Vec<Range<i64>>),
    Confirmed {
        partition: usize,
        offsets: Range<i64>,
        until: Duration,
    },
}

impl SuspectedWriter {
    pub(super) fn new(found_at: Duration) -> Self {
        Self { found_at, stage: Stage::Due }
    }
}

impl StepContext<'_> {
    /// Succeeds once both readings are made, or no writer is suspected. A readiness check follows.
    pub(super) fn watch_suspected_writer(&self, memory: &mut Memory) -> Decision<()> {
        let now = self.now.monotonic;
        memory.writers.suspect.take_if(|it| now.saturating_sub(it.found_at) >= MAX_WAIT);
        let Some(SuspectedWriter { stage, .. }) = &mut memory.writers.suspect else { return Ok(()) };
        let watching = |left| Err(wait(Blocker::WatchingWrites { cluster: self.from.clone(), left }));
        match stage {
            Stage::Confirmed { partition, offsets, until } if now < *until => {
                Err(wait(self.unknown_writer(*partition, offsets)))
            }
            Stage::Watching { until, .. } if now < *until => watching(until.saturating_sub(now)),
            Stage::Watching { starts, .. } => {
                *stage = Stage::Checking(
                    starts.iter().zip(self.ends_now()?).map(|(start, end)| *start..end).collect(),
                );
                Ok(())
            }
            _ => {
                let period = self.settings.quiet.saturating_mul(PERIODS).min(MAX_WINDOW);
                *stage = Stage::Watching { starts: self.ends_now()?, until: now.saturating_add(period) };
                watching(period)
            }
        }
    }

    /// Fails if the answers to the check show that the suspected writer is still there.
    pub(super) fn judge_suspected_writer(&self, memory: &mut Memory) -> Decision<()> {
        let Some(SuspectedWriter { found_at, stage: Stage::Checking(written) }) =
            memory.writers.suspect.take()
        else {
            return Ok(());
        };
        let is_foreign = |(partition, offsets): &(usize, Range<i64>)| {
            !offsets.is_empty()
                && !memory.writers.were_acknowledged(self.state.producers.keys(), *partition, offsets)
        };
        let Some((partition, offsets)) = written.into_iter().enumerate().find(is_foreign) else {
            return Ok(());
        };
        let blocker = self.unknown_writer(partition, &offsets);
        let until = self.now.monotonic.saturating_add(self.settings.back_off);
        memory.writers.suspect =
            Some(SuspectedWriter { found_at, stage: Stage::Confirmed { partition, offsets, until } });
        memory.readiness = ReadinessMemory::default();
        Err(wait(blocker))
    }

    fn unknown_writer(&self, partition: usize, offsets: &Range<i64>) -> Blocker {
        Blocker::UnknownWriter { cluster: self.from.clone(), partition, was: offsets.start, is: offsets.end }
    }
}
