//! A subscription's part in the moves of its topic: the machine decides ([`ConsumerParticipant`]), this carries out what it says and
//! tells it what has come of that.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, bounded};
use tokio::runtime::Handle;
use tracing::{debug, warn};
use zms_core::{
    metadata::name::{ClusterName, GroupName},
    migration::{
        ConsumerParticipant, MemberEffect, Membership, Phase, Write, Written, registration::RegistrationData,
    },
    routing::route::GroupRoute,
};

use super::{delay::Delay, gaps::Gaps, lookout::Lookout, place::view_of};
use crate::{consumer::partition::assigned::AssignedPartitions, engine::Engine, routing::MigrationWriter};

/// The least time between two attempts at a write, or at a look.
const RETRY: Duration = Duration::from_millis(250);

/// How a subscription answers in the registry.
pub(crate) struct Answering {
    pub(crate) voice: Arc<dyn MigrationWriter>,
    /// Where writes are waited for.
    pub(crate) runtime: Handle,
    /// The registration says that every message is handled here, whatever the group's entry says.
    pub(crate) broadcast: bool,
}

pub(super) struct Part {
    machine: ConsumerParticipant,
    membership: Membership,
    /// Nobody answers where routes are only told.
    answering: Option<Answering>,
    /// A write is under way; what it came to is read before another is made.
    writing: Option<Receiver<Written>>,
    lookout: Option<Lookout>,
    gaps: Gaps,
    delay: Delay,
    /// No lookout before.
    not_before: Instant,
}

impl Part {
    pub(super) fn new(group: GroupName, membership: Membership, answering: Option<Answering>) -> Self {
        let machine = ConsumerParticipant::new(group, membership);
        let (writing, lookout, not_before) = (None, None, Instant::now());
        Self {
            machine,
            membership,
            answering,
            writing,
            lookout,
            gaps: Gaps::default(),
            delay: Delay::default(),
            not_before,
        }
    }

    /// The group shares its messages so from now on. What was said of a move is found out anew.
    pub(super) fn share(&mut self, group: &GroupName, membership: Membership) {
        if self.membership != membership {
            self.membership = membership;
            self.machine = ConsumerParticipant::new(group.clone(), membership);
        }
    }

    /// A route was read.
    pub(super) fn adopt(&mut self, route: &GroupRoute) {
        if let Some(view) = view_of(route) {
            let effects = self.machine.adopt(view);
            self.carry_out(route, effects);
        }
        let watch = self.machine.watch();
        self.lookout.take_if(|lookout| Some(&lookout.watch) != watch.as_ref());
    }

    /// Looks at what the clients have come to: at home, and on the other cluster.
    pub(super) fn turn(
        &mut self,
        route: &GroupRoute,
        engine: &Arc<dyn Engine>,
        (home, companion): (Option<&AssignedPartitions>, Option<&AssignedPartitions>),
    ) {
        if let Some(written) = self.writing.as_ref().and_then(|writing| writing.try_recv().ok()) {
            self.writing = None;
            let effects = self.machine.wrote(written);
            self.carry_out(route, effects);
            self.adopt(route);
        }
        let Some(moving) = &route.moving else { return };
        let (record, marks) = (&moving.record.value, moving.current_marks());
        let on = |cluster: &Option<ClusterName>| {
            let mut clients = [home, companion].into_iter().flatten();
            clients.find(|client| Some(&client.origin.cluster) == cluster.as_ref())
        };
        let is_ready =
            || on(&record.to).zip(record.tag()).is_some_and(|(there, tag)| there.has_started(&tag));
        match (&record.phase, marks) {
            (Phase::Prepare | Phase::Fence, _) if is_ready() => {
                let effects = self.machine.joined(&record.id);
                self.carry_out(route, effects);
            }
            (Phase::Drain, Some(marks)) => {
                let Some(source) = on(&record.from) else { return };
                self.see_to(source, &marks.drain_to, (route, engine));
                if self.membership == Membership::Shared {
                    self.drain(route, engine, source);
                } else if is_ready() && source.has_committed_all(&marks.drain_to) {
                    let effects = self.machine.drained(&record.id);
                    self.carry_out(route, effects);
                }
            }
            (Phase::Closing, Some(marks)) => {
                let Some(tail) = on(&record.tail) else { return };
                self.see_to(tail, &marks.final_to, (route, engine));
                if self.membership == Membership::Broadcast && tail.has_committed_all(&marks.final_to) {
                    let effects = self.machine.finished(&record.id);
                    self.carry_out(route, effects);
                }
            }
            _ => {}
        }
    }

    /// Sees that positions get to their marks, and tells of those that do not.
    fn see_to(
        &mut self,
        held: &AssignedPartitions,
        marks: &[i64],
        (route, engine): (&GroupRoute, &Arc<dyn Engine>),
    ) {
        let Some(moving) = &route.moving else { return };
        let behind = held.drain_lag(marks);
        self.delay.look(route, &moving.record.value, behind.first().cloned());
        self.gaps.turn((engine, moving), held, behind);
    }

    /// Where clients go, pause and begin follows from the route itself: see [`PrimaryConsumer`](super::PrimaryConsumer).
    fn carry_out(&mut self, route: &GroupRoute, effects: Vec<MemberEffect>) {
        for effect in effects {
            debug!(group = %route.group, ?effect, "a step of a move");
            match effect {
                MemberEffect::Acknowledge => {
                    if let (Some(answering), Some(session)) = (&self.answering, route.session) {
                        let data = self.machine.data(session);
                        let data = RegistrationData { broadcast: answering.broadcast, ..data };
                        answering.voice.acknowledge(session, data);
                    }
                }
                MemberEffect::Write(write) => self.write(write),
                // The same task that wrote has read again.
                MemberEffect::ReadAgain
                | MemberEffect::Join { .. }
                | MemberEffect::Handle { .. }
                | MemberEffect::Pause { .. }
                | MemberEffect::CommitMarks { .. }
                | MemberEffect::Leave { .. }
                | MemberEffect::HoldAll { .. } => {}
            }
        }
    }

    fn write(&mut self, write: Write) {
        let (Some(answering), None) = (&self.answering, &self.writing) else { return };
        let (ended, writing) = bounded(1);
        let voice = Arc::clone(&answering.voice);
        answering.runtime.spawn(async move {
            let written = voice.commit(write).await;
            if written != Written::Done {
                tokio::time::sleep(RETRY).await;
            }
            voice.refresh().await;
            // The subscription may have ended.
            let _ = ended.send(written);
        });
        self.writing = Some(writing);
    }

    /// Finds out whether the group can go to the target, once nothing is left to do for it here.
    fn drain(&mut self, route: &GroupRoute, engine: &Arc<dyn Engine>, source: &AssignedPartitions) {
        let Some(watch) = self.machine.watch().filter(|_| self.writing.is_none()) else { return };
        if !source.has_committed(&watch.drain_to) {
            return;
        }
        let Some(lookout) = &self.lookout else {
            if Instant::now() >= self.not_before {
                self.not_before = Instant::now() + RETRY;
                let lookout = Lookout::start(Arc::clone(engine), route, watch);
                let no_thread =
                    |error| warn!(group = %route.group, %error, "no thread to look at the group's positions");
                self.lookout = lookout.map_err(no_thread).ok();
            }
            return;
        };
        match lookout.take() {
            Some(Ok(sight)) => {
                let effects = self.machine.committed(&watch, &sight.from, &sight.to);
                self.carry_out(route, effects);
            }
            Some(Err(error)) => {
                debug!(group = %route.group, %error, "cannot see how far the group is; looking again");
                self.lookout = None;
            }
            None => {}
        }
    }
}
