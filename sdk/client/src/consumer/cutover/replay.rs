//! Reads the former clusters for a seek that reaches behind the topic's last change of cluster.
//!
//! The sought partitions stay assigned and wait. A second poll loop meanwhile reads their older records as a
//! standalone reader would, so the member's other partitions and the rest of its group go on.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use tokio::sync::watch;
use tracing::{error, info};
use zms_core::{
    consumer::commit_metadata::ReplayRange,
    metadata::ConsumeFrom,
    routing::{
        history::{Next, offset_of},
        route::GroupRoute,
    },
};

use super::{ClientDriver, CutoverDriver, client::ClientState, locate::history_of};
use crate::consumer::{
    control::{context::SubscriptionContext, seek_queue::SeekTo, stop::StopDeadline},
    member::connect::Connecting,
    partition::{assigned::SubscriptionShared, replay::Replay},
    scheduler,
    status::health::Cause,
};

/// A service usually seeks its partitions one after the other, and one client should serve them all.
const GATHER_TIME: Duration = Duration::from_millis(250);

impl Replay {
    /// Returns `None` if no former cluster has records for the seek.
    pub(super) fn of_seek(route: &GroupRoute, partition: i32, to: SeekTo) -> Option<Self> {
        let from = match to {
            SeekTo::Earliest => ConsumeFrom::Earliest,
            SeekTo::Timestamp(time_ms) => ConsumeFrom::Timestamp(time_ms),
            SeekTo::Latest | SeekTo::Offset(_) => return None,
        };
        let (history, current) = history_of(route)?;
        let steps = history.rewind(current, from).steps(&history, current);
        let [_, .., Next::Follow(visit)] = &steps[..] else { return None };
        let has_older = visit.skips_copy || visit.stay.is_return;
        let floor = if has_older { offset_of(&visit.stay.start, partition) } else { 0 };
        let range = ReplayRange { from, until: visit.stay.id.clone() };
        Some(Self {
            range,
            cluster: route.cluster.name.clone(),
            is_passed_on: false,
            floor,
            asked_at: Instant::now(),
        })
    }
}

/// Runs the replays in [`SubscriptionShared::replays`], one set of partitions at a time.
pub(super) struct Replays {
    routes: watch::Receiver<Arc<GroupRoute>>,
    running: Option<Running>,
}

struct Running {
    partitions: BTreeMap<i32, Replay>,
    context: Arc<SubscriptionContext>,
    /// Whether it has read everything, and the number of its handlers that still run.
    exit: Receiver<(bool, usize)>,
}

impl Replays {
    pub(super) fn new(routes: watch::Receiver<Arc<GroupRoute>>) -> Self {
        Self { routes, running: None }
    }

    /// Starts, restarts or ends a replay.
    pub(super) fn poll(&mut self, client: &ClientDriver, primary: &mut ClientState) {
        let shared = &client.context.shared;
        let mut wanted = shared.replays.lock().clone();
        if wanted.is_empty() && self.running.is_none() {
            return;
        }
        if let Some(assigned) = primary.assigned().filter(|assigned| assigned.has_assignment()) {
            let states = assigned.states();
            let revoked: BTreeMap<_, _> = wanted.extract_if(.., |it, _| !states.contains_key(it)).collect();
            drop(states);
            shared.replays.lock().retain(|partition, _| !revoked.contains_key(partition));
            report_unfinished(client, &revoked);
        }
        let mut positions = None;
        if let Some(running) = &self.running {
            let is_wanted = |(partition, replay): (&i32, &Replay)| wanted.get(partition) == Some(replay);
            if !running.partitions.iter().all(is_wanted) {
                running.context.stop.request(StopDeadline::after(client.options.stop_timeout()));
            }
            let is_complete = match running.exit.try_recv() {
                Err(TryRecvError::Empty) => return,
                exit => exit.is_ok_and(|(is_complete, _)| is_complete),
            };
            let is_of_running =
                |partition: &i32, replay: &mut Replay| running.partitions.get(partition) == Some(replay);
            let rest: BTreeMap<_, _> = wanted.extract_if(.., is_of_running).collect();
            if is_complete {
                shared.replays.lock().retain(|partition, _| !rest.contains_key(partition));
                primary.commit_again();
                shared.wakeup.notify();
            } else if !rest.is_empty() {
                (wanted, positions) = (rest, Some(Arc::clone(&running.context.shared)));
            }
            self.running = None;
        }
        let is_gathered = wanted.values().all(|replay| replay.asked_at.elapsed() >= GATHER_TIME);
        if let Some(first) = wanted.values().next().filter(|_| is_gathered).cloned() {
            wanted.retain(|_, replay| replay.range == first.range);
            let shared = positions.unwrap_or_else(|| Arc::new(shared.for_replay()));
            self.running = self.start(client, first.range, wanted, shared);
        }
    }

    /// Returns why the running replay does not advance.
    pub(super) fn obstacle(&self) -> Option<Cause> {
        self.running.as_ref()?.context.view().obstacle.clone()
    }

    /// Ends the replays by `deadline`. Returns a function that waits for the number of handlers still
    /// running.
    pub(super) fn stop(
        self,
        client: &ClientDriver,
        deadline: StopDeadline,
    ) -> impl FnOnce() -> usize + use<> {
        report_unfinished(client, &client.context.shared.replays.lock());
        self.running.iter().for_each(|running| running.context.stop.request(deadline));
        move || {
            self.running
                .and_then(|it| it.exit.recv_deadline(deadline.end).ok())
                .map_or(0, |(_, running)| running)
        }
    }

    /// Returns `None` if there is no thread for it, and the next poll then tries again.
    fn start(
        &self,
        primary: &ClientDriver,
        ReplayRange { from, until }: ReplayRange,
        partitions: BTreeMap<i32, Replay>,
        shared: Arc<SubscriptionShared>,
    ) -> Option<Running> {
        let route = Arc::clone(&self.routes.borrow());
        let client = primary.for_replay(&route, shared, from, partitions.keys().copied().collect());
        let (context, (sender, exit)) = (Arc::clone(&client.context), bounded(1));
        let mut driver = CutoverDriver::new(client, self.routes.clone(), None);
        let wakeup = Arc::clone(&context.shared.wakeup);
        let run = |sleeper| async move {
            let closed = ClientState::Connecting(Connecting::new(driver.machine.primary().clone(), false));
            let (state, is_complete) = match history_of(&route) {
                Some((history, _)) => {
                    let cursor = history.rewind(history.index_of(&until), from);
                    let (state, end) =
                        Box::pin(driver.read_stays(cursor, closed, Some(&until), &sleeper)).await;
                    (state, end.is_some())
                }
                None => (closed, true),
            };
            let client = driver.client;
            client.context.stop.request(StopDeadline::after(client.options.stop_timeout()));
            // The subscription may have ended.
            let _ = sender.send((is_complete, client.close(state)));
            wakeup.notify();
        };
        scheduler::spawn(&context.shared.wakeup, run).ok()?;
        Some(Running { partitions, context, exit })
    }
}

impl Drop for Running {
    /// Stops the poll loop even if the primary's has panicked. An earlier deadline stays in force.
    fn drop(&mut self) {
        self.context.stop.request(StopDeadline::after(Duration::ZERO));
    }
}

/// Reports the partitions that are released during their replay.
fn report_unfinished(client: &ClientDriver, replays: &BTreeMap<i32, Replay>) {
    let (group, partitions) = (&client.context.group, replays.keys());
    if replays.values().any(|replay| !replay.is_passed_on) {
        client.count_abandoned(None);
        error!(%group, ?partitions,
            "the partitions are released before their seek has read the topic's former clusters; seek them again");
    } else if !replays.is_empty() {
        info!(%group, ?partitions, "the partitions' next owner repeats their seek on the topic's former clusters");
    }
}
