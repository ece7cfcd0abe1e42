//! What befalls a move, drawn from a seed.

use std::fmt;
use std::time::Duration;

use fastrand::Rng;
use zms_core::migration::{Mode, Phase};

/// Kinds of random runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// A producer, a member and whoever runs the move are killed, in ordered mode.
    Kill,
    /// The registry restarts, or a client is cut off from it, in ordered mode.
    Registry,
    /// The same in strict mode.
    RegistryStrict,
}

/// Who is struck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// One of the producers.
    Sender,
    /// One of the group's members.
    Member,
    /// Whoever runs the move.
    Coordinator,
}

/// What is done to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    /// `kill -9`; a new process takes its place after a time.
    Kill(Role),
    /// It cannot reach the registry for a time.
    CutOff(Role),
    /// The registry dies, and is back after a time.
    RestartRegistry,
}

/// One attack.
#[derive(Clone, Debug)]
pub struct Strike {
    /// What.
    pub harm: Harm,
    /// It waits until the move is in this phase, or past it,
    pub phase: Phase,
    /// and so much longer.
    pub after: Duration,
    /// How long it lasts.
    pub lasts: Duration,
}

/// A random run. The same seed gives the same plan; what comes of it also depends on the machine.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// What the move promises.
    pub mode: Mode,
    /// The attacks, at most one on each.
    pub strikes: Vec<Strike>,
    /// Whoever takes over from a killed coordinator wants the topic to stay, if it still can.
    pub aborts: bool,
}

impl Plan {
    /// Draws a plan.
    pub fn new(kind: Kind, seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let mode = if kind == Kind::RegistryStrict { Mode::Strict } else { Mode::Ordered };
        let harms = match kind {
            Kind::Kill => [Role::Sender, Role::Member, Role::Coordinator].map(Harm::Kill).to_vec(),
            Kind::Registry | Kind::RegistryStrict => vec![match random.u8(0..5) {
                0 => Harm::CutOff(Role::Sender),
                1 => Harm::CutOff(Role::Member),
                2 => Harm::CutOff(Role::Coordinator),
                _ => Harm::RestartRegistry,
            }],
        };
        let strikes = harms.into_iter().map(|harm| Strike::new(harm, &mut random)).collect();
        Self { seed, mode, strikes, aborts: random.u8(0..4) == 0 }
    }
}

impl Strike {
    fn new(harm: Harm, random: &mut Rng) -> Self {
        let phases = [Phase::Init, Phase::Prepare, Phase::Fence, Phase::Drain, Phase::Closing];
        let phase = phases[random.usize(0..phases.len())].clone();
        // A fence takes some tenths of a second, the others take seconds.
        let latest = if phase == Phase::Fence { 300 } else { 1500 };
        let after = Duration::from_millis(random.u64(0..latest));
        // Up to one and a half sessions.
        let lasts = Duration::from_millis(random.u64(100..15_000));
        Self { harm, phase, after, lasts }
    }

    /// Whether it ends a process.
    pub fn kills(&self) -> bool {
        matches!(self.harm, Harm::Kill(_))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}, {}", self.seed, self.mode)?;
        if self.aborts {
            f.write_str(", to be aborted")?;
        }
        for Strike { harm, phase, after, lasts } in &self.strikes {
            let (harm, role) = match harm {
                Harm::Kill(role) => ("kill", Some(role)),
                Harm::CutOff(role) => ("cut off", Some(role)),
                Harm::RestartRegistry => ("restart the registry", None),
            };
            let role = role.map(|role| format!(" the {role:?}").to_lowercase()).unwrap_or_default();
            write!(f, "; {harm}{role} {after:?} into {phase} for {lasts:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_plan_again_and_another_seed_another() {
        let plan = |seed| Plan::new(Kind::Kill, seed).to_string();
        assert_eq!(plan(7), plan(7));
        assert_ne!(plan(7), plan(8));
    }
}
