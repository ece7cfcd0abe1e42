//! Messages that a cluster refused for good, though they were certainly not persisted.
//!
//! Two things do that: the topic has been closed there because it lives elsewhere now, or it will never take such a
//! message. The registry tells which. Until it has, the topic is held: a closed topic refuses every message, and each
//! refusal makes the client begin its numbering anew for all topics that it serves.
//!
//! The config fence refuses a message as too large, the ACL fence as denied. librdkafka caches a denial until its next
//! metadata response, and meanwhile refuses sends itself, even if the topic has been reopened.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use zms_core::{metadata::name::ClusterName, producer::hold::Held, routing::route::TopicRoute};

use crate::producer::{
    flush::CompletionGuard,
    pipeline::{
        delivery::{InFlightRecord, PendingRecord, PreviousAttempt},
        hold::{CloseState, HoldReason, HoldState},
        topic::Topic,
    },
    status::{error::Returned, stats::Counters},
};
use crate::{
    engine::{EngineError, FailureKind},
    message::Message,
};

/// How long the registry is waited for before new messages are tried where they were refused: an outage of the registry
/// must not be one of sending, and a message that is too large must not stop the others.
const LOOK: Duration = Duration::from_secs(5);

/// The least time between two looks.
const PACE: Duration = Duration::from_millis(100);

/// How long a refusal by the topic's own cluster explains further ones of messages as large.
const EXPLAINS: Duration = Duration::from_secs(5);

/// The same for a denial.
const DENIAL_EXPLAINS: Duration = Duration::from_secs(1);

/// A cluster that refused a message although the topic lives there.
pub(crate) struct Known {
    cluster: ClusterName,
    /// The smallest that it refused.
    size: usize,
    pub(crate) is_denial: bool,
    until: Instant,
}

impl Known {
    fn explains(&self, tried: &PreviousAttempt, size: usize) -> bool {
        let is_alike = self.is_denial == tried.is_denial() && (self.is_denial || size >= self.size);
        self.cluster == tried.cluster && is_alike && Instant::now() < self.until
    }
}

impl PreviousAttempt {
    fn is_denial(&self) -> bool {
        self.error.kind == FailureKind::Denied
    }
}

impl HoldState {
    /// Restores the send order. After a denial the client refuses new sends before it reports those in flight.
    pub(crate) fn begin_release(&mut self) {
        self.denied_by = None;
        let mut returned = self.returned.take_all();
        returned.sort_by_key(|held| held.item.claim.accepted);
        for Held { item, deadline } in returned {
            self.returned.push(item, deadline);
        }
    }

    /// Marks the sends that `cluster` has denied for one retry. Returns `false` if there are none, or a retry has failed.
    fn mark_for_retry(&mut self, cluster: &ClusterName) -> bool {
        let (mut has_denials, mut was_retried) = (false, false);
        for Held { mut item, deadline } in self.returned.take_all() {
            if let Some(tried) =
                item.claim.tried.as_mut().filter(|tried| tried.is_denial() && tried.cluster == *cluster)
            {
                has_denials = true;
                was_retried |= std::mem::replace(&mut tried.is_refreshed, true);
            }
            self.returned.push(item, deadline);
        }
        has_denials && !was_retried
    }
}

impl Topic {
    /// Holds the topic for a message that was refused, and looks for where it is to go. It comes back when there is
    /// nothing to wait for.
    #[expect(clippy::result_large_err, reason = "it is refused then, which is rare")]
    pub(crate) fn take_back(self: &Arc<Self>, parcel: PendingRecord) -> Result<(), PendingRecord> {
        let deadline = self.deadline(&parcel);
        let Some(tried) = parcel.claim.tried.as_deref() else { return Err(parcel) };
        let (cluster, size) = (tried.cluster.clone(), parcel.message.size());
        let mut holding = self.holding();
        let is_known = holding.known.as_ref().is_some_and(|known| known.explains(tried, size));
        let in_vain = holding.door == CloseState::Ended || matches!(holding.why, HoldReason::Unusable { .. });
        if is_known || in_vain || Instant::now().into_std() >= deadline {
            return Err(parcel);
        }
        if tried.is_denial() {
            holding.denied_by = Some(cluster.clone());
        }
        holding.returned.push(parcel, deadline);
        if matches!(holding.why, HoldReason::Open | HoldReason::Switching(_) | HoldReason::ClientFailed) {
            holding.held_for(HoldReason::Refused(cluster));
        }
        self.gate.hold();
        let is_first = !std::mem::replace(&mut holding.looking, true);
        self.one_more_held(&mut holding);
        drop(holding);
        Counters::count(&self.core.counters.returned);
        if is_first {
            tracing::warn!(topic = %self.name, "a message was refused for good; looking where the topic lives now");
            self.core.runtime.spawn(self.clone().look());
        }
        Ok(())
    }

    /// Stops a release at its first denial, because the client would return every further send at once.
    pub(crate) fn hold_if_denied(self: &Arc<Self>) -> bool {
        let mut holding = self.holding();
        let Some(cluster) = holding.denied_by.clone() else { return false };
        holding.held_for(HoldReason::Refused(cluster));
        if !std::mem::replace(&mut holding.looking, true) {
            self.core.runtime.spawn(self.clone().look());
        }
        true
    }

    /// Lets a message wait before all new ones that was taken back from a client which had it.
    pub(crate) fn wait_first(self: &Arc<Self>, message: Message, sent: InFlightRecord) {
        let (claim, in_flight) = sent.into_doubtful_claim();
        let parcel = PendingRecord::new(message, claim);
        let deadline = self.deadline(&parcel);
        let mut holding = self.holding();
        if holding.door == CloseState::Ended {
            drop(holding);
            return self.refuse(parcel, None);
        }
        holding.returned.push(parcel, deadline);
        self.one_more_held(&mut holding);
        drop(holding);
        // It is on nobody's way any more, now that it waits.
        drop(in_flight);
    }

    /// Has the topic's route read again as long as refused messages wait.
    async fn look(self: Arc<Self>) {
        loop {
            let voice = self.turn.lock().await.voice();
            let is_answered = match voice {
                Some(voice) => timeout(LOOK, voice.refresh()).await.is_ok(),
                None => true,
            };
            let turn = self.turn.lock().await;
            match turn.wanted().filter(|_| is_answered) {
                Some(_) if self.retry_denied().await => {}
                Some(route) => self.decide(&route).await,
                None => self.try_new_ones().await,
            }
            drop(turn);
            {
                let mut holding = self.holding();
                let is_settled =
                    holding.returned.is_empty() && !matches!(holding.why, HoldReason::Refused(_));
                if is_settled || holding.is_held_by_route() {
                    holding.looking = false;
                    return;
                }
            }
            sleep(PACE).await;
        }
    }

    /// Sends messages that the topic's own cluster has denied once more, with fresh metadata. Returns whether their
    /// outcome is still open.
    async fn retry_denied(self: &Arc<Self>) -> bool {
        let Some(active) = self.active.load_full() else { return false };
        {
            let mut holding = self.holding();
            if !matches!(holding.why, HoldReason::Refused(_) | HoldReason::Open) {
                return false;
            }
            // Earlier sends are about to be returned too, and must not be overtaken.
            if holding.denied_by.as_ref() == Some(active.cluster()) && !active.link.is_idle() {
                return true;
            }
            if !holding.mark_for_retry(active.cluster()) {
                return false;
            }
            holding.held_for(HoldReason::Refused(active.cluster().clone()));
            self.gate.hold();
        }
        if self.warm_up(&active.link.lease).await.is_err() {
            return false;
        }
        self.release().await;
        true
    }

    /// The route is the latest that there is. Messages that were refused where it leads end; all others go on.
    async fn decide(self: &Arc<Self>, route: &TopicRoute) {
        let _completing = CompletionGuard::new(&**self);
        let refused = {
            let mut holding = self.holding();
            if holding.is_held_by_route() {
                return;
            }
            let (refused, rest): (Vec<_>, Vec<_>) =
                holding.returned.take_all().into_iter().partition(|held| was_refused_by(held, route));
            for Held { item, deadline } in rest {
                holding.returned.push(item, deadline);
            }
            let size = refused.iter().map(|held| held.item.message.size()).min();
            if let Some(size) = size {
                let is_denial = refused
                    .iter()
                    .any(|held| held.item.claim.tried.as_deref().is_some_and(PreviousAttempt::is_denial));
                let until = Instant::now() + if is_denial { DENIAL_EXPLAINS } else { EXPLAINS };
                holding.known = Some(Known { cluster: route.cluster.name.clone(), size, is_denial, until });
            }
            refused
        };
        self.no_longer_held(refused.len());
        for Held { item, .. } in refused {
            self.refused_here(item, route);
        }
        if matches!(self.why(), HoldReason::Refused(_)) {
            self.release().await;
        }
    }

    /// The registry is away. New messages may be taken where the old ones were not, which wait on.
    async fn try_new_ones(self: &Arc<Self>) {
        if !self.holding().is_held_by_route() {
            self.release_new().await;
        }
    }

    fn refused_here(&self, parcel: PendingRecord, route: &TopicRoute) {
        let PendingRecord { message, claim, .. } = parcel;
        let Some(PreviousAttempt { error, .. }) = claim.tried.map(|tried| *tried) else { return };
        let error = refused_for_good(route, &error, message.size());
        let (topic, cluster) = (self.name.clone(), route.cluster.name.clone());
        let partition = message.partition;
        let (kind, reason, message) = (error.kind, error.reason, Returned::from(message));
        drop(claim.room);
        let error = crate::producer::SendError::NotSent { topic, cluster, partition, kind, reason, message };
        self.figures.fail();
        claim.reply.give(Err(error), &self.core.counters);
    }
}

fn was_refused_by(held: &Held<PendingRecord>, route: &TopicRoute) -> bool {
    let tried = held.item.claim.tried.as_deref();
    tried.is_some_and(|tried| !tried.maybe_there && tried.cluster == route.cluster.name)
}

/// What the sender learns of a refusal by the cluster that the topic lives on, as far as anybody knows.
pub(crate) fn refused_for_good(route: &TopicRoute, error: &EngineError, size: usize) -> EngineError {
    if matches!(error.kind, FailureKind::Other | FailureKind::Denied) {
        // The size of this record is not the cause.
        return error.clone();
    }
    let (topic, cluster) = (&route.topic, &route.cluster.name);
    let reason = format!(
        "{}; as far as this client knows the topic lives on {cluster}, so either the message of {size} bytes is larger than the topic's own \
         max.message.bytes there, or the topic is closed for writing by mistake: `zmsctl doctor` and `zmsctl topic show \
         {topic}` tell",
        error.reason
    );
    EngineError { kind: error.kind, reason }
}
