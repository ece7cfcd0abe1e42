//! A topic moves under load, and back.

use std::path::Path;
use std::time::Duration;

use zms_core::migration::{PastOutcome, Phase};

use super::finish;
use crate::deployment::Deployment;
use crate::guarantees::Kept;
use crate::multiprocess::{Errand, Findings, Fleet, Part, Process};

/// How much goes on while a topic moves.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Producer processes.
    pub senders: usize,
    /// Messages that all of them send in a second.
    pub rate: u64,
    /// Groups.
    pub groups: usize,
    /// Member processes of each group.
    pub members: usize,
}

/// The partitions of a topic that moves.
const PARTITIONS: i32 = 8;

/// Moves a new topic from the estate's first cluster to its second one and back, so often; what came of it.
///
/// # Panics
/// When it does not get there.
pub async fn there_and_back(program: &Path, deployment: &Deployment, load: Load, moves: usize) -> Findings {
    let fleet = Fleet::new(program, deployment, PARTITIONS, load.groups).await;
    let mut members = Vec::new();
    for group in fleet.groups() {
        for number in 0..load.members {
            let part = Part::Handle { group: group.to_string(), pace: Duration::ZERO };
            members.push(fleet.start(&format!("{group}-member-{number}"), part).await);
        }
    }
    let mut senders = Vec::new();
    let rate = load.rate / u64::try_from(load.senders).unwrap_or(1);
    for number in 0..load.senders {
        senders.push(fleet.start(&format!("sender-{number}"), Part::Send { rate }).await);
    }

    let names: Vec<String> = deployment.clusters().iter().map(|(name, _)| name.to_string()).collect();
    // About two seconds of traffic before each move, so that it meets running services and old data.
    let some = 2 * load.rate;
    fleet.until_handled(some, &names[0]).await;
    for number in 0..moves {
        let to = &names[(number + 1) % 2];
        let part = Part::Move(Errand::ordered(to));
        see_through(fleet.start(&format!("move-{number}"), part).await).await;
        let record = fleet.record().await.expect("a move leaves its record");
        let outcome = record.past.last().map(|past| past.outcome);
        assert_eq!((record.phase, outcome), (Phase::Idle, Some(PastOutcome::Moved)), "move {number}");
        fleet.until_handled(some, to).await;
    }
    finish(fleet, senders, members, Kept::CLEAN).await
}

/// Waits until a process that runs a move has ended; it may take several times as long as other waits.
///
/// # Panics
/// When it does not end, or fails.
pub async fn see_through(mut run: Process) {
    for _ in 0..5 {
        let waited = tokio::time::timeout(crate::wait::TIMEOUT, async {
            while !run.has_ended() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        if waited.await.is_ok() {
            return;
        }
    }
    panic!("{} does not end", run.name());
}
