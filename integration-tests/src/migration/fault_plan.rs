//! The faults of a chaos run, derived from a seed.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use zms_core::migration::{Mode, Phase};

/// The kinds of chaos run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum ChaosKind {
    /// Kill a producer, a member and the coordinator, in ordered mode.
    Kill,
    /// Restart the registry or disconnect a client from it, in ordered mode.
    Registry,
    /// Restart the registry or disconnect a client from it, in strict mode.
    RegistryStrict,
}

/// The process that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    /// One of the producers.
    Producer,
    /// One of the group's members.
    Member,
    /// The migration's coordinator.
    Coordinator,
}

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The process gets SIGKILL, and is replaced later.
    Kill(FaultTarget),
    /// The process is disconnected from the registry for a while.
    Disconnect(FaultTarget),
    /// The registry is killed, and restarted later.
    RestartRegistry,
}

/// A fault and its timing.
#[derive(Clone, Debug)]
pub struct ScheduledFault {
    /// The fault.
    pub fault: Fault,
    /// The phase that the migration must have reached.
    pub phase: Phase,
    /// The delay after reaching that phase.
    pub after: Duration,
    /// The fault's duration.
    pub duration: Duration,
}

/// The faults of one run. The same seed gives the same plan, but the outcome also depends on the machine's timing.
#[derive(Clone, Debug)]
pub struct FaultPlan {
    /// The seed.
    pub seed: u64,
    /// The migration's mode.
    pub mode: Mode,
    /// The faults, at most one per process.
    pub faults: Vec<ScheduledFault>,
    /// Whether the coordinator that replaces a killed one tries to abort.
    pub aborts: bool,
}

impl FaultPlan {
    /// Derives a plan from `seed`.
    pub fn new(kind: ChaosKind, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let mode = if kind == ChaosKind::RegistryStrict { Mode::Strict } else { Mode::Ordered };
        let harms = match kind {
            ChaosKind::Kill => [FaultTarget::Producer, FaultTarget::Member, FaultTarget::Coordinator]
                .map(Fault::Kill)
                .to_vec(),
            ChaosKind::Registry | ChaosKind::RegistryStrict => vec![match random.u8(0..5) {
                0 => Fault::Disconnect(FaultTarget::Producer),
                1 => Fault::Disconnect(FaultTarget::Member),
                2 => Fault::Disconnect(FaultTarget::Coordinator),
                _ => Fault::RestartRegistry,
            }],
        };
        let faults = harms.into_iter().map(|fault| ScheduledFault::new(fault, &mut random)).collect();
        Self { seed, mode, faults, aborts: random.u8(0..4) == 0 }
    }
}

impl ScheduledFault {
    fn new(fault: Fault, random: &mut Rng) -> Self {
        let phases = [Phase::Init, Phase::Prepare, Phase::Fence, Phase::Drain, Phase::Closing];
        let phase = phases[random.usize(0..phases.len())].clone();
        // The fence takes a few round trips; the other phases take seconds.
        let latest = if phase == Phase::Fence { 10 } else { 1500 };
        let after = Duration::from_millis(random.u64(0..latest));
        // Up to one and a half session timeouts.
        let duration = Duration::from_millis(random.u64(100..15_000));
        Self { fault, phase, after, duration }
    }

    /// Returns `true` if the fault kills a process.
    pub fn kills(&self) -> bool {
        matches!(self.fault, Fault::Kill(_))
    }
}

impl fmt::Display for FaultPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}, {}", self.seed, self.mode)?;
        if self.aborts {
            f.write_str(", to be aborted")?;
        }
        for ScheduledFault { fault, phase, after, duration } in &self.faults {
            let (fault, target) = match fault {
                Fault::Kill(target) => ("kill", Some(target)),
                Fault::Disconnect(target) => ("disconnect", Some(target)),
                Fault::RestartRegistry => ("restart the registry", None),
            };
            let target = target.map_or_default(|target| format!(" the {target:?}").to_lowercase());
            write!(f, "; {fault}{target} {after:?} into {phase} for {duration:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_depends_only_on_the_seed() {
        let plan = |seed| FaultPlan::new(ChaosKind::Kill, seed).to_string();
        assert_eq!(plan(7), plan(7));
        assert_ne!(plan(7), plan(8));
    }
}
