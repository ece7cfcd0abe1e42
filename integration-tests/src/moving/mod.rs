//! Moves of topics between real clusters, under load and under attack: what the tests run small, and
//! `./dev bench migrate` and `./dev chaos` run large.

mod attacked;
mod drained;
mod java_pause;
mod plan;
mod planned;

pub use attacked::{Attack, attack};
pub use drained::{Drained, drain};
pub use java_pause::{JavaPause, Switch, java_pause};
pub use plan::{Harm, Kind, Plan, Role, Strike};
pub use planned::{Load, see_through, there_and_back};

use crate::fleet::{Findings, Fleet, Process};
use crate::guarantees::Kept;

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
