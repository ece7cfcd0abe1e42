//! Looks at a topic's move and at the positions of its groups, and writes down what it sees.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinHandle;
use zms_core::metadata::path;
use zms_core::migration::{Phase, Record};
use zms_sdk::TopicName;
use zms_sdk::spi::SharedRegistry;

use super::journal::{Entry, Journal, now};
use crate::deployment::{Deployment, Place, Watch};

const PAUSE: Duration = Duration::from_millis(5);

/// Looks on until it is dropped.
#[derive(Debug)]
pub(super) struct Lookout {
    seen: Arc<Mutex<Option<Phase>>>,
    task: JoinHandle<()>,
    _positions: Vec<Watch>,
}

impl Lookout {
    pub(super) fn begin(
        deployment: &Deployment,
        topic: &TopicName,
        phases: Arc<Journal>,
        groups: Vec<(Vec<Place>, Arc<Journal>)>,
    ) -> Self {
        let positions = groups.into_iter().map(|(places, journal)| {
            Watch::start(places, move |cluster, found| {
                let (partition, position) = (found.partition, found.position);
                journal.note(&Entry::Committed {
                    at: now(),
                    cluster: cluster.to_owned(),
                    partition,
                    position,
                });
            })
        });
        let seen = Arc::new(Mutex::new(None));
        let task = tokio::spawn(look(
            Arc::clone(deployment.registry()),
            path::migration(topic),
            phases,
            Arc::clone(&seen),
        ));
        Self { seen, task, _positions: positions.collect() }
    }

    /// Whether the topic's last move was seen in this phase or a later one.
    pub(super) fn has_reached(&self, phase: &Phase) -> bool {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.as_ref().is_some_and(|seen| rank(seen) >= rank(phase))
    }
}

impl Drop for Lookout {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn look(
    registry: SharedRegistry,
    path: String,
    journal: Arc<Journal>,
    seen: Arc<Mutex<Option<Phase>>>,
) {
    let mut last = None;
    loop {
        // A registry that is away is asked again.
        let found = registry.read(&path).await.ok().flatten();
        let record = found.and_then(|node| Record::parse(&path, &node.data).ok().flatten());
        // Before the first move there is a record, too.
        let record = record.filter(|record| record.is_running() || !record.past.is_empty());
        let state = record.map(|record| (record.phase, record.round, record.id));
        if let Some((phase, round, _)) = state.as_ref().filter(|_| state != last) {
            journal.note(&Entry::Entered { at: now(), phase: phase.to_string(), round: *round });
            *seen.lock().unwrap_or_else(PoisonError::into_inner) = Some(phase.clone());
            last = state;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The order of phases; [`Phase::Idle`] is that after a move.
fn rank(phase: &Phase) -> u8 {
    match phase {
        Phase::Init => 0,
        Phase::Prepare => 1,
        Phase::Fence => 2,
        Phase::Cut | Phase::Settle => 3,
        Phase::Drain => 4,
        Phase::Closing => 5,
        Phase::Idle | Phase::Unknown(_) => 6,
    }
}
