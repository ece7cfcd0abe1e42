//! Moves of topics between real clusters, under load and under attack: what the tests run small, and
//! `./dev bench migrate` and `./dev chaos` run large.

mod chaos;
mod drain;
mod fault_plan;
mod java_pause;
mod round_trip;

pub use chaos::{Attack, attack};
pub use drain::{Drained, drain};
pub use fault_plan::{Harm, Kind, Plan, Role, Strike};
pub use java_pause::{JavaPause, Switch, java_pause};
pub use round_trip::{Load, see_through, there_and_back};

use crate::guarantees::Kept;
use crate::multiprocess::{Findings, Fleet, Process};

/// Ends the senders, waits until everything is handled, ends the members, and judges.
///
/// # Panics
/// When that does not happen within the limits of the waits.
pub async fn finish(fleet: Fleet, senders: Vec<Process>, members: Vec<Process>, kept: &[Kept]) -> Findings {
    for sender in senders {
        sender.finish().await;
    }
    fleet.settled().await;
    for member in members {
        member.finish().await;
    }
    fleet.judge(kept)
}
