//! Detects unregistered producers, if possible without keeping the registered ones paused.
//!
//! A cutover needs a period of [`quiet`](super::CoordinatorConfig::quiet) without a record from an unregistered producer. That
//! period passes in `prepare`: the coordinator reads the source's log end offsets as a baseline, and waits. In `fence`,
//! producers report the offsets that were acknowledged to them. If those cover every offset from the baseline to the log end,
//! nobody else has written. Otherwise the period starts again, with producers paused.
//!
//! A producer that has failed one cutover attempt must not cause further pauses.
//! Before the next readiness check, the coordinator reads the source's log end offsets twice. The producers
//! answer the check with the offsets that were acknowledged to them. If those leave a gap between the two
//! readings, the other producer still writes. This only postpones an attempt, whose own rules stay the same.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use super::{
    Blocker, Coordinator, Safeguard, Step,
    context::{Decision, StepContext, wait},
    memory::Memory,
    prepare::ReadinessMemory,
    without,
};
use crate::migration::{AckPhase, AckedRanges, Mode, Risk, Round};
use rangemap::RangeSet;

/// The delay beyond the quiet period after which a baseline is read again. Producers report only recent offsets.
const MAX_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct WriterMemory {
    baseline: Option<Baseline>,
    pub(super) suspect: Option<SuspectedWriter>,
    /// The ranges in the observed state's registrations, by name.
    reported: BTreeMap<String, AckedRanges>,
}

/// The source's log end offsets before a cutover attempt.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Baseline {
    attempt: Round,
    ends: Vec<i64>,
    /// The registered producers. With `acks=1`, one that leaves may have written records that the log end does not show yet.
    producers: Vec<String>,
    read_at: Duration,
    /// The quiet period had passed before the attempt began. Another coordinator may begin it earlier.
    has_waited: bool,
    /// It replaces an outdated one. That happens once, so that slow brokers cannot postpone the attempt forever.
    is_renewed: bool,
}

impl WriterMemory {
    /// Returns whether the `producers` have together reported all of these offsets.
    pub(super) fn were_acknowledged<'a>(
        &self,
        producers: impl Iterator<Item = &'a String>,
        partition: usize,
        offsets: &Range<i64>,
    ) -> bool {
        let reported = producers.filter_map(|name| self.reported.get(name));
        let acked: RangeSet<i64> = reported.flat_map(|it| it.of_partition(partition)).collect();
        acked.get(&offsets.start).is_some_and(|range| range.end >= offsets.end)
    }

    /// Every step but a query consumes the observed state.
    pub(super) fn step_ended(&mut self, step: &Step) {
        if !matches!(step, Step::Look(_)) {
            self.reported.clear();
        }
    }
}

impl Coordinator {
    /// Reports the [`AckedRanges`] of the observed state's producers, by registration name. Each must come from the same
    /// read as that producer's acknowledgement. Without them, a topic that receives records is paused for the quiet period.
    pub fn found_acked_ranges(&mut self, ranges: BTreeMap<String, AckedRanges>) {
        self.memory.writers.reported = ranges;
    }
}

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
    /// Whether the operator has accepted producers that do not pause, so that the log end offsets may never be stable.
    fn accepts_writers(&self) -> bool {
        let record = self.migration();
        record.legacy
            || record.terms.awaits_producers.is_some()
            || (record.accepts(Risk::StrandedProducers) && !record.mode.is_grow())
    }

    /// Phase `prepare`: succeeds once the baseline for the next attempt is as old as the quiet period.
    pub(super) fn await_baseline(&self, memory: &mut Memory) -> Decision<()> {
        let (mode, quiet, now) = (&self.migration().mode, self.settings.quiet, self.now.monotonic);
        if !(*mode == Mode::Ordered || mode.is_grow()) || self.accepts_writers() || quiet.is_zero() {
            return Ok(());
        }
        self.judge_suspected_writer(memory)?;
        let attempt = Round { round: self.migration().pause_round(), ..self.round() };
        let ends = self.ends_now()?;
        let known = memory.writers.baseline.take().filter(|known| known.attempt == attempt);
        let is_renewed = known.is_some();
        let known = known.filter(|known| {
            known.is_renewed || now.saturating_sub(known.read_at) <= quiet.saturating_add(MAX_DELAY)
        });
        let producers = self.state.sdk_producers().map(|(name, _)| name.clone()).collect();
        let new = Baseline { attempt, ends, producers, read_at: now, has_waited: false, is_renewed };
        let baseline = memory.writers.baseline.insert(known.unwrap_or(new));
        let left = quiet.saturating_sub(now.saturating_sub(baseline.read_at));
        if !left.is_zero() && !without(Safeguard::EarlyBaseline) {
            return Err(wait(Blocker::WatchingWrites { cluster: self.from.clone(), left }));
        }
        baseline.has_waited = true;
        Ok(())
    }

    /// Phase `fence`: returns the source's log end offsets once no unregistered producer has written for the quiet period.
    pub(super) fn quiet_source_ends(&self, memory: &mut Memory) -> Decision<Vec<i64>> {
        let ends = self.ends_now()?;
        if self.accepts_writers() || self.is_accounted_for(&ends, &memory.writers) {
            return Ok(ends);
        }
        let ends = self.stable_source_ends("fence", memory);
        if let Err(Step::Wait(blockers)) = &ends
            && matches!(blockers[..], [Blocker::UnknownWriter { .. }])
            && !self.settings.quiet.is_zero()
        {
            memory.writers.suspect = Some(SuspectedWriter::new(self.now.monotonic));
        }
        ends
    }

    /// Returns `true` if every record since the baseline was acknowledged to a producer that is now paused.
    fn is_accounted_for(&self, ends: &[i64], memory: &WriterMemory) -> bool {
        let is_usable = |baseline: &&Baseline| {
            baseline.has_waited && baseline.attempt == self.round() && baseline.ends.len() == ends.len()
        };
        let Some(baseline) = memory.baseline.as_ref().filter(is_usable) else { return false };
        if !baseline.producers.iter().all(|name| self.state.producers.contains_key(name)) {
            return false;
        }
        let paused =
            self.state.sdk_producers().filter(|(_, data)| self.has_acknowledged(data, AckPhase::Fence));
        let paused: Vec<_> = paused.map(|(name, _)| name).collect();
        let mut partitions = baseline.ends.iter().zip(self.with_acked_offsets(ends)).enumerate();
        partitions.all(|(partition, (&start, end))| {
            // A log that has shrunk was truncated or created again.
            if end <= start {
                return end == start;
            }
            let start = if without(Safeguard::EveryOffsetAccounted) { end - 1 } else { start };
            memory.were_acknowledged(paused.iter().copied(), partition, &(start..end))
        })
    }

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
