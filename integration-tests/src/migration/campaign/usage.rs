//! Samples the memory, threads and descriptors of a long-lived process, and detects their growth.

use std::fmt;

use super::{ensure, fail};
use crate::multiprocess::Process;
use crate::resources::Resources;

const MIB: usize = 1 << 20;
/// A process starts with clients for the clusters that it uses, and keeps some for the other one after a migration.
const SPARE_THREADS: usize = 16;
const SPARE_DESCRIPTORS: usize = 40;

/// The samples of one process.
#[derive(Debug)]
pub(super) struct Usage {
    name: String,
    pid: u32,
    /// Before the first fault.
    first: Resources,
    samples: Vec<Resources>,
    /// After the recovery.
    last: Resources,
}

impl Usage {
    pub(super) fn of(process: &Process) -> Self {
        let (name, pid) = (process.name().to_owned(), process.pid());
        let first = read(&name, pid);
        Self { name, pid, first, samples: Vec::new(), last: first }
    }

    pub(super) fn sample(&mut self) -> Resources {
        self.last = read(&self.name, self.pid);
        self.samples.push(self.last);
        self.last
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Checks that threads and descriptors have returned to their numbers before the first fault. While faults are active
    /// they vary with the running migrations.
    pub(super) fn check_at_rest(&mut self) -> Result<(), String> {
        self.last = read(&self.name, self.pid);
        let Self { name, first, last, .. } = self;
        for (what, first, last, spare) in [
            ("descriptors", first.descriptors, last.descriptors, SPARE_DESCRIPTORS),
            ("threads", first.threads, last.threads, SPARE_THREADS),
        ] {
            ensure(last <= first + spare, || {
                format!("the {what} of {name} have grown from {first} to {last}")
            })?;
        }
        Ok(())
    }

    /// Checks that memory has not grown from the second quarter of the samples to the last. The first is the warm-up, in
    /// which code is paged in and the allocator's arenas fill.
    pub(super) fn check_memory(&self) -> Result<(), String> {
        let [_, early, _, late] = self.medians(|sample| sample.resident);
        ensure(late <= early + early / 10 + 8 * MIB, || {
            format!("the memory of {} has grown from {} to {} MiB", self.name, early / MIB, late / MIB)
        })
    }

    /// Returns the median of each quarter of the samples.
    fn medians(&self, of: fn(&Resources) -> usize) -> [usize; 4] {
        [0, 1, 2, 3].map(|quarter| {
            let length = self.samples.len();
            let mut values: Vec<_> =
                self.samples[quarter * length / 4..(quarter + 1) * length / 4].iter().map(of).collect();
            values.sort_unstable();
            values.get(values.len() / 2).copied().unwrap_or_default()
        })
    }
}

fn read(name: &str, pid: u32) -> Resources {
    Resources::of(pid).unwrap_or_else(|| fail(format!("{name} has exited")))
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut row = |what: &str, of: fn(&Resources) -> usize| {
            let medians = self.medians(of).map(|median| format!("{median:5}")).join(" ");
            writeln!(
                f,
                "  {:14} {what:12} {:5}   {medians}   {:5}",
                self.name,
                of(&self.first),
                of(&self.last)
            )
        };
        row("MiB", |sample| sample.resident / MIB)?;
        row("threads", |sample| sample.threads)?;
        row("descriptors", |sample| sample.descriptors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_of_memory_fails_but_a_warm_up_or_a_peak_does_not() {
        let check = |mebibytes: fn(usize) -> usize| {
            let sample = |index| Resources { resident: mebibytes(index) * MIB, ..Resources::default() };
            let samples = (0..100).map(sample).collect();
            Usage { name: "p".into(), pid: 0, first: sample(0), samples, last: sample(99) }.check_memory()
        };
        assert_eq!(check(|index| 40 + index.min(25) * 2), Ok(()));
        assert_eq!(check(|index| if (90..95).contains(&index) { 200 } else { 60 }), Ok(()));
        assert_eq!(check(|index| 60 + index / 2), Err("the memory of p has grown from 78 to 103 MiB".into()));
    }
}
