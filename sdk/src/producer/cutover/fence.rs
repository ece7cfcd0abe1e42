//! A topic's part in its moves: the machine decides ([`ProducerParticipant`]), this carries out what it says and tells it what
//! has come of that.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};
use zms_core::{
    metadata::{ClusterSpec, name::ClusterName},
    migration::{Phase, ProducerEffect, ProducerParticipant, Round, TopicView, Write, Written},
    routing::route::TopicRoute,
};

use super::route_swap::CutoverState;
use crate::producer::{
    clients::cache::ClientLease,
    pipeline::{
        delivery::PooledCompletion,
        hold::HoldReason,
        topic::{ClientBinding, Topic, own_completion},
    },
    status::stats::Counters,
};
use crate::{engine::Completion, routing::MigrationWriter};

/// A topic's part in its moves.
pub(crate) struct Moves {
    part: ProducerParticipant,
    voice: Option<Arc<dyn MigrationWriter>>,
    fence: Option<Fence>,
    /// What leaves a cluster, and says so.
    leaving: Option<Task>,
    /// The client of a move's target, kept open until the topic is there or the move is over.
    target: Option<Target>,
    /// A write is under way; what it comes to is read before another is made.
    writing: Option<Task>,
    /// Looks at how long sends take, as long as whoever coordinates the move may want to know.
    watching: Option<Task>,
}

/// New sends are held by a move.
struct Fence {
    round: Option<Round>,
    since: Instant,
    /// They end with it.
    _tasks: Vec<Task>,
}

struct Target {
    id: String,
    lease: Option<ClientLease>,
    _task: Task,
}

/// Ends what it does when it is dropped.
struct Task(Option<JoinHandle<()>>);

impl Task {
    /// It ends by itself.
    fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// The least time between two attempts at a write or at a target's client.
const RETRY: Duration = Duration::from_millis(250);
/// How often it is looked at how long sends take.
const WATCH: Duration = Duration::from_millis(500);
/// The same at taking back what is on its way to a dead cluster.
const RECALL_PACE: Duration = Duration::from_millis(10);

impl Moves {
    pub(crate) fn new(part: ProducerParticipant) -> Self {
        Self { part, voice: None, fence: None, leaving: None, target: None, writing: None, watching: None }
    }

    fn is_in(&self, round: &Round) -> bool {
        self.fence.as_ref().is_some_and(|fence| fence.round.as_ref() == Some(round))
    }
}

impl CutoverState {
    /// How to answer in the registry; nobody does where routes are only told.
    pub(crate) fn voice(&self) -> Option<Arc<dyn MigrationWriter>> {
        self.moves.voice.clone()
    }
}

impl Topic {
    /// Tells the machine of a view, and does what it says.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        turn: &mut CutoverState,
        route: &TopicRoute,
        voice: Option<Arc<dyn MigrationWriter>>,
    ) {
        turn.moves.voice = voice.or(turn.moves.voice.take());
        let id = running(route).map(|(id, _)| id);
        turn.moves.target.take_if(|target| Some(&target.id) != id);
        let is_watched = matches!(running(route), Some((_, Phase::Init | Phase::Prepare)));
        match &turn.moves.watching {
            None if is_watched => turn.moves.watching = Some(self.task(watch_sends)),
            Some(_) if !is_watched => turn.moves.watching = None,
            _ => {}
        }
        let effects = turn.moves.part.adopt(view_of(route));
        self.carry_out(turn, effects).await;
    }

    /// In order, as the machine demands.
    fn carry_out<'a>(
        self: &'a Arc<Self>,
        turn: &'a mut CutoverState,
        effects: Vec<ProducerEffect>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for effect in effects {
                tracing::debug!(topic = %self.name, ?effect, "a step of a move");
                match effect {
                    ProducerEffect::Hold { round, limit, reason } => self.fence(turn, round, limit, reason),
                    // Whoever adopts the route follows it next.
                    ProducerEffect::Release { .. } => turn.moves.fence = None,
                    ProducerEffect::Warm { id, cluster } => self.open_target(turn, id, cluster),
                    ProducerEffect::ReportLeft { round, cluster } => self.report_left(turn, round, cluster),
                    ProducerEffect::TakeBack { from, to } => self.recall(turn, &from, &to).await,
                    ProducerEffect::Acknowledge => acknowledge(turn),
                    ProducerEffect::Write(write) => self.write(turn, write),
                    ProducerEffect::ReadAgain => self.read_again(turn),
                }
            }
        })
    }

    /// Does something for the topic on a task of its own, and not any more when the topic has gone.
    fn task<F>(self: &Arc<Self>, act: impl FnOnce(Weak<Self>) -> F) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Task(Some(self.core.runtime.spawn(act(Arc::downgrade(self)))))
    }

    fn fence(
        self: &Arc<Self>,
        turn: &mut CutoverState,
        round: Option<Round>,
        limit: Option<Duration>,
        reason: String,
    ) {
        self.hold(HoldReason::Route(reason));
        let since = turn.moves.fence.as_ref().map_or_else(Instant::now, |fence| fence.since);
        let mut tasks = Vec::new();
        if let Some(round) = &round {
            tasks.push(self.task(|topic| report_quiet(topic, round.clone())));
            let end = limit.and_then(|limit| since.checked_add(limit));
            tasks.extend(end.map(|end| self.task(|topic| end_round(topic, round.clone(), end))));
        }
        turn.moves.fence = Some(Fence { round, since, _tasks: tasks });
    }

    fn report_left(self: &Arc<Self>, turn: &mut CutoverState, round: Round, cluster: ClusterName) {
        turn.moves.leaving = Some(self.task(|topic| report_left(topic, round, cluster)));
    }

    /// Opens the client of a move's target, again and again until it works, or the move has no use for it.
    fn open_target(self: &Arc<Self>, turn: &mut CutoverState, id: String, cluster: ClusterName) {
        let task = self.task(|topic| open_target(topic, id.clone(), cluster));
        turn.moves.target = Some(Target { id, lease: None, _task: task });
    }

    /// What a move's target is opened with, as long as the move has a use for it.
    async fn target_of(
        &self,
        id: &str,
        cluster: &ClusterName,
    ) -> Option<(Arc<TopicRoute>, Option<Arc<ClusterSpec>>)> {
        let route = self.turn.lock().await.wanted()?;
        let (running, phase) = running(&route)?;
        let is_of_use = matches!(phase, Phase::Prepare | Phase::Fence | Phase::Cut);
        let spec = route.moving.as_ref().and_then(|moving| moving.spec(cluster)).cloned();
        (running == id && is_of_use).then_some((route, spec))
    }

    async fn lease_of(&self, route: &TopicRoute, spec: Arc<ClusterSpec>) -> Result<ClientLease, String> {
        // In strict mode, the ACL fence of an earlier migration denies all writes until the cutover.
        let fence = route.moving.as_ref().and_then(|moving| moving.record.value.write_fence(&spec.name));
        let is_fenced = fence.is_some_and(|fence| fence.acl.is_some());
        let route = TopicRoute { cluster: spec, ..route.clone() };
        let settings = self.settings(&route).map_err(|error| error.to_string())?;
        let key = self.client_key(route.cluster, settings.properties);
        let lease = self.core.clients.lease(key).await.map_err(|error| error.to_string())?;
        self.warm_up(&lease).await.map_err(|error| error.reason)?;
        let (client, name, limit) =
            (lease.client().clone(), self.name.clone(), self.core.config.options.warm_limit);
        let access = self.core.runtime.spawn_blocking(move || {
            client.meet(&name, limit);
            if is_fenced { Ok(()) } else { client.check_write_access(&name, limit) }
        });
        // A panic in these optional steps must not hold up the migration.
        access.await.unwrap_or(Ok(())).map_err(|error| error.reason)?;
        Ok(lease)
    }

    /// Takes back what is on its way to a dead cluster, to be sent before all else. What that cluster still makes of it
    /// counts for nothing.
    async fn recall(self: &Arc<Self>, turn: &mut CutoverState, from: &ClusterName, to: &ClusterName) {
        self.hold(HoldReason::Switching(to.clone()));
        self.account.house(to);
        let active = self.active.load_full().map(|active| active.link.clone());
        // What was left behind was sent before the rest.
        let links = turn.left_behind.iter().cloned().chain(active);
        let links: Vec<_> = links.filter(|link| link.cluster == *from).collect();
        // A sender that was counted before the hold may still be handing its message over.
        let end = Instant::now() + self.core.config.options.switch_stall;
        let mut recalled = 0;
        loop {
            recalled += links.iter().map(|link| self.recall_from(link)).sum::<usize>();
            if links.iter().all(|link| link.is_idle()) || Instant::now() >= end {
                break;
            }
            sleep(RECALL_PACE).await;
        }
        if recalled > 0 {
            tracing::warn!(
                topic = %self.name, %from, %to, messages = recalled,
                "the cluster is given up: what it has not acknowledged is sent again to the other one"
            );
        }
    }

    pub(crate) fn recall_from(self: &Arc<Self>, link: &Arc<ClientBinding>) -> usize {
        let is_ours = |completion: &dyn Completion| {
            let any: &dyn std::any::Any = completion;
            any.downcast_ref::<PooledCompletion>().is_some_and(|slip| slip.is_on(link))
        };
        let records = link.lease.client().recall(&is_ours);
        let count = records.len();
        for (message, ticket) in records {
            let Some(sent) = own_completion(ticket) else { continue };
            self.wait_first(message, sent);
            Counters::count(&self.core.counters.recalled);
        }
        count
    }

    fn write(self: &Arc<Self>, turn: &mut CutoverState, write: Write) {
        let (Some(voice), None) = (turn.voice(), &turn.moves.writing) else { return };
        turn.moves.writing = Some(self.task(|topic| carry_write(topic, voice, write)));
    }

    fn read_again(self: &Arc<Self>, turn: &mut CutoverState) {
        let Some(voice) = turn.voice() else { return };
        // In place of the write, which has ended: until its outcome is read none other is made.
        let reading = self.task(|topic| read_again(topic, voice));
        turn.moves.writing.replace(reading).into_iter().for_each(Task::detach);
    }

    /// Waits until nothing of the topic is in flight, while new sends are held.
    async fn nothing_in_flight(&self) {
        loop {
            let report = self.reports.notified();
            tokio::pin!(report);
            report.as_mut().enable();
            if self.gate.in_flight() == 0 {
                return;
            }
            report.await;
        }
    }
}

fn acknowledge(turn: &CutoverState) {
    let session = turn.wanted().and_then(|route| route.session);
    if let (Some(voice), Some(session)) = (&turn.moves.voice, session) {
        voice.acknowledge(session, turn.moves.part.data(session));
    }
}

/// The id and phase of a route's move, if one is running.
fn running(route: &TopicRoute) -> Option<(&String, &Phase)> {
    let record = &route.moving.as_ref()?.record.value;
    record.is_running().then_some((&record.id, &record.phase))
}

fn view_of(route: &TopicRoute) -> TopicView {
    let record = route.moving.as_ref().map(|moving| Arc::new(moving.record.clone()));
    TopicView { session: route.session, record, cluster: route.cluster.name.clone() }
}

/// Waits until nothing is in flight in a fence, and says so.
async fn report_quiet(topic: Weak<Topic>, round: Round) {
    let Some(topic) = topic.upgrade() else { return };
    // What lingers to fill its batch goes now.
    let active = topic.active.load_full();
    let hurry = active.as_ref().map(|active| active.link.lease.hurry(&topic.core.runtime));
    topic.nothing_in_flight().await;
    drop(hurry);
    let mut turn = topic.turn.lock().await;
    if turn.moves.is_in(&round) && topic.gate.is_held() && topic.gate.in_flight() == 0 {
        let max_acked = topic.acked_on_source(&turn);
        let effects = turn.moves.part.quiet(&round, &max_acked);
        topic.carry_out(&mut turn, effects).await;
    }
}

/// Tells now and then how long the sends take that are on their way: a fence would wait for them.
async fn watch_sends(topic: Weak<Topic>) {
    loop {
        sleep(WATCH).await;
        let Some(topic) = topic.upgrade() else { return };
        let mut turn = topic.turn.lock().await;
        let age = topic.oldest_in_flight(&turn);
        let effects = turn.moves.part.oldest_in_flight(age);
        topic.carry_out(&mut turn, effects).await;
    }
}

/// Waits until the limit of a fence, and ends it for everybody.
async fn end_round(topic: Weak<Topic>, round: Round, end: Instant) {
    sleep_until(end).await;
    let Some(topic) = topic.upgrade() else { return };
    let mut turn = topic.turn.lock().await;
    if turn.moves.is_in(&round) {
        tracing::warn!(
            topic = %topic.name, round = round.round, id = round.id,
            "sends were held for as long as they may: ending the round of the move, for everybody"
        );
        Counters::count(&topic.core.counters.ended_rounds);
        let effects = turn.moves.part.hold_limit_over(&round);
        topic.carry_out(&mut turn, effects).await;
    }
}

/// Waits until a cluster is left, and says so.
async fn report_left(topic: Weak<Topic>, round: Round, cluster: ClusterName) {
    loop {
        let Some(topic) = topic.upgrade() else { return };
        let mut turn = topic.turn.lock().await;
        if topic.has_left(&turn, &cluster) {
            let max_acked = topic.acked(&cluster).offsets();
            let effects = turn.moves.part.left(&round, &max_acked);
            return topic.carry_out(&mut turn, effects).await;
        }
        drop(turn);
        drop(topic);
        sleep(RETRY).await;
    }
}

async fn open_target(topic: Weak<Topic>, id: String, cluster: ClusterName) {
    let mut complained = false;
    loop {
        let Some(topic) = topic.upgrade() else { return };
        let Some((route, spec)) = topic.target_of(&id, &cluster).await else { return };
        let opened = match spec {
            Some(spec) => topic.lease_of(&route, spec).await,
            None => Err("its entry in the registry cannot be used".to_owned()),
        };
        match opened {
            Ok(lease) => return topic.target_is_open(&id, lease).await,
            Err(reason) if !std::mem::replace(&mut complained, true) => {
                tracing::warn!(topic = %topic.name, %cluster, reason, "not ready for the target of a move; trying again");
            }
            Err(_) => {}
        }
        drop((topic, route));
        sleep(RETRY).await;
    }
}

async fn carry_write(topic: Weak<Topic>, voice: Arc<dyn MigrationWriter>, write: Write) {
    let written = voice.commit(write).await;
    if written != Written::Done {
        sleep(RETRY).await;
    }
    let Some(topic) = topic.upgrade() else { return };
    let mut turn = topic.turn.lock().await;
    let effects = turn.moves.part.wrote(written);
    topic.carry_out(&mut turn, effects).await;
}

async fn read_again(topic: Weak<Topic>, voice: Arc<dyn MigrationWriter>) {
    if !voice.refresh().await {
        return;
    }
    let Some(topic) = topic.upgrade() else { return };
    let mut turn = topic.turn.lock().await;
    turn.moves.writing.take().into_iter().for_each(Task::detach);
    // The machine has to see it also when it is the same as before: then what it wrote did not take effect.
    if let Some(route) = turn.wanted() {
        topic.answer(&mut turn, &route, None).await;
    }
}

impl Topic {
    /// How far the source of the present move has acknowledged.
    fn acked_on_source(&self, turn: &CutoverState) -> Vec<i64> {
        let route = turn.wanted();
        let moving = route.as_ref().and_then(|route| route.moving.as_ref());
        let from = moving.and_then(|moving| moving.record.value.from.as_ref());
        from.map_or_else(Vec::new, |from| self.acked(from).offsets())
    }

    /// How long the cluster that is heard of least has had messages of the topic and not reported any.
    fn oldest_in_flight(&self, turn: &CutoverState) -> Duration {
        let now = Instant::now();
        let active = self.active.load_full().map(|active| active.link.clone());
        let links = active.into_iter().chain(turn.left_behind.iter().cloned());
        let silences = links
            .filter(|link| !link.is_idle())
            .map(|link| link.pulse.silent_for(&self.core.counters.waits, now));
        silences.max().unwrap_or_default()
    }

    /// New sends go elsewhere, or nowhere, and nothing of the topic is in flight there.
    fn has_left(&self, turn: &CutoverState, cluster: &ClusterName) -> bool {
        let active = self.active.load_full();
        let is_elsewhere = active.as_ref().is_some_and(|active| active.cluster() != cluster);
        let links =
            active.into_iter().map(|active| active.link.clone()).chain(turn.left_behind.iter().cloned());
        is_elsewhere && links.filter(|link| link.cluster == *cluster).all(|link| link.is_idle())
    }

    async fn target_is_open(self: &Arc<Self>, id: &str, lease: ClientLease) {
        let mut turn = self.turn.lock().await;
        let Some(target) = turn.moves.target.as_mut().filter(|target| target.id == id) else { return };
        target.lease = Some(lease);
        let effects = turn.moves.part.warmed(id);
        self.carry_out(&mut turn, effects).await;
    }
}
