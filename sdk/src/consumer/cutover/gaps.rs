//! Positions that no message leads to their mark.

use std::{
    ops::Range,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use tracing::warn;
use zms_core::{
    metadata::{ClusterSpec, name::TopicName},
    migration::ActiveMigration,
};

use crate::{
    consumer::{partition::assigned::AssignedPartitions, status::inspection::DrainLag},
    engine::{Engine, EngineError, FailureKind},
};

/// How long a position has to stand still, with nothing in work, before the log is asked whether anything is left: messages
/// that are there come sooner.
const STILL: Duration = Duration::from_millis(300);
/// Limit on each question.
const LIMIT: Duration = Duration::from_secs(5);

/// Stretches of partitions' logs.
type Stretches = Vec<(i32, Range<i64>)>;

/// A move waits until positions are at its marks. Compaction and transactions leave offsets at which there is no message, and
/// where a log has nothing but those below its mark, nothing that is handled takes the position there.
///
/// The client library tells the end of a log to whoever asks for it, but then loses messages after a rebalance
/// (librdkafka before 2.13.2). So the log is read apart, and only where a position stands still.
#[derive(Default)]
pub(super) struct Gaps {
    /// What lies before the marks, and since when.
    open: Option<(Stretches, Instant)>,
    /// What was found to hold no message.
    asked: Option<Receiver<Result<Stretches, EngineError>>>,
}

impl Gaps {
    /// Looks at what one client holds on a cluster of the move, and has not handled up to its marks.
    pub(super) fn turn(
        &mut self,
        (engine, moving): (&Arc<dyn Engine>, &ActiveMigration),
        held: &AssignedPartitions,
        behind: Vec<DrainLag>,
    ) {
        match self.asked.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Ok(Ok(empty))) => {
                for (partition, gap) in empty {
                    held.skip_gap(partition, &gap);
                }
            }
            Some(Ok(Err(error))) => {
                let reason =
                    format!("cannot check for unread records below the migration's cutover offset: {error}");
                // The consumer itself still works, so this is not a persistent failure.
                held.store_error(Some(EngineError { kind: FailureKind::Other, reason }));
            }
            Some(Err(TryRecvError::Disconnected)) | None => {}
        }
        self.asked = None;
        let now = Instant::now();
        let still = behind.into_iter().filter(|behind| !behind.has_in_flight);
        let open: Stretches = still.map(|behind| (behind.partition, behind.position..behind.mark)).collect();
        let (known, since) = self.open.get_or_insert_with(|| (open.clone(), now));
        if *known != open {
            self.open = Some((open, now));
        } else if !open.is_empty() && now.saturating_duration_since(*since) >= STILL {
            self.open = None;
            let cluster = moving.spec(&held.origin.cluster).cloned();
            self.asked =
                cluster.and_then(|cluster| ask((Arc::clone(engine), cluster), &held.origin.topic, open));
        }
    }
}

fn ask(
    (engine, cluster): (Arc<dyn Engine>, Arc<ClusterSpec>),
    topic: &TopicName,
    open: Stretches,
) -> Option<Receiver<Result<Stretches, EngineError>>> {
    let (found, answer) = bounded(1);
    let topic = topic.clone();
    // The consumer may have closed by then.
    let look = move || drop(found.send(without_messages(&*engine, &cluster, &topic, open)));
    let started = thread::Builder::new().name("zms-gaps".to_owned()).spawn(look);
    started.map_err(|error| warn!(%error, "no thread to look whether anything is left on a cluster")).ok()?;
    Some(answer)
}

fn without_messages(
    engine: &dyn Engine,
    cluster: &ClusterSpec,
    topic: &TopicName,
    mut open: Stretches,
) -> Result<Stretches, EngineError> {
    let refused = |reason| EngineError { kind: FailureKind::Other, reason };
    let admin = engine.open_admin(cluster).map_err(|error| refused(error.to_string()))?;
    let mut failure = None;
    open.retain(|(partition, stretch)| {
        let has_any = admin.has_messages(topic, (*partition, stretch.clone()), LIMIT);
        let is_empty = matches!(has_any, Ok(false));
        failure = has_any.err().or(failure.take());
        is_empty
    });
    match failure {
        Some(failure) if open.is_empty() => Err(failure),
        _ => Ok(open),
    }
}
