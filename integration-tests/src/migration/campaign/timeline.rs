//! The faults and migrations of a campaign, and the anomalies that each permits.

use std::time::Duration;

use zms_core::migration::Mode;

use crate::multiprocess::journal::{Span, now};

/// How long a fault's effects outlast it: a session timeout of 10 s, and as long again to reconnect and rejoin.
pub(super) const RECOVERY: Duration = Duration::from_secs(20);
/// The end of an interval that has not ended.
pub(super) const OPEN: Duration = Duration::from_secs(u32::MAX as u64);

/// The effect of a fault on clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// A member ended without its last commit.
    MemberCrash,
    /// A member may have lost its partitions without knowing it, on one cluster or on all.
    StaleMember { cluster: Option<String> },
    /// A process may have lost its registry session. `None` stands for all processes.
    SessionLoss { process: Option<String> },
    /// A broker has a fault, so the partitions of its cluster may change their leaders.
    LeaderChange { cluster: String },
    /// Sends may time out.
    SendsBlocked,
    /// A send of this producer timed out, after which librdkafka renumbers the records that it still has.
    UnknownOutcome { producer: String },
    /// Partitions were added without a barrier to a cluster that the topic was moving to.
    PlainIncrease { topic: String },
}

/// A migration or partition increase.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) topic: String,
    pub(super) id: String,
    /// The mode that was seen last.
    pub(super) mode: Mode,
    pub(super) from: String,
    pub(super) span: Span,
    /// A time by which producers had been told to cut over.
    pub(super) cutover: Duration,
}

impl Change {
    fn until_cutover(&self) -> Span {
        Span { began: self.span.began, ended: self.cutover }
    }
}

/// The checker's state for one message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subject<'a> {
    pub(super) topic: &'a str,
    pub(super) producer: &'a str,
    /// From the call of the send to its acknowledgement.
    pub(super) sent: Span,
}

/// All faults and migrations so far.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    windows: Vec<(Effect, Span)>,
    pub(super) changes: Vec<Change>,
}

/// Returns `true` if `span` overlaps `window` or the recovery after it.
pub(super) fn touches(window: Span, span: Span) -> bool {
    window.began <= span.ended && span.began <= window.ended + RECOVERY
}

impl Timeline {
    /// Opens a window now, and returns its index for [`close`](Self::close).
    pub(super) fn open(&mut self, effect: Effect) -> usize {
        self.windows.push((effect, Span { began: now(), ended: OPEN }));
        self.windows.len() - 1
    }

    pub(super) fn close(&mut self, index: usize) {
        self.windows[index].1.ended = now();
    }

    /// Adds a window that has ended, or extends the last one of the same effect if they overlap.
    pub(super) fn add(&mut self, effect: Effect, span: Span) {
        match self.windows.iter_mut().rfind(|(known, _)| *known == effect) {
            Some((_, last)) if last.ended != OPEN && last.began <= span.ended && span.began <= last.ended => {
                *last = Span { began: last.began.min(span.began), ended: last.ended.max(span.ended) };
            }
            _ => self.windows.push((effect, span)),
        }
    }

    fn any(&self, span: Span, is_wanted: impl Fn(&Effect) -> bool) -> bool {
        self.windows.iter().rev().any(|(effect, window)| touches(*window, span) && is_wanted(effect))
    }

    fn changes_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Change> {
        self.changes.iter().rev().filter(move |change| change.topic == topic)
    }

    /// Returns `true` if two members may have consumed one partition of `cluster` during `span`.
    pub(super) fn permits_two_owners(&self, cluster: &str, span: Span) -> bool {
        self.any(span, |effect| {
            matches!(effect, Effect::StaleMember { cluster: hit } if hit.as_ref().is_none_or(|hit| hit == cluster))
        })
    }

    /// Returns `true` if a commit on `cluster` may have been missed between two deliveries.
    pub(super) fn permits_redelivery(&self, cluster: &str, between: Span) -> bool {
        self.permits_two_owners(cluster, between)
            || self.any(between, |effect| *effect == Effect::MemberCrash)
    }

    /// Returns `true` if a partition of `cluster` may have changed its leader during `span`.
    pub(super) fn may_change_leaders(&self, cluster: &str, span: Span) -> bool {
        self.any(span, |effect| matches!(effect, Effect::LeaderChange { cluster: hit } if hit == cluster))
    }

    pub(super) fn permits_failed_send(&self, sent: Span) -> bool {
        self.any(sent, |effect| *effect == Effect::SendsBlocked)
    }

    /// Returns the reason why the message may be stored twice.
    pub(super) fn permits_copy(&self, message: Subject<'_>) -> Option<&'static str> {
        let is_resent = |change: &Change| {
            let is_told_late = || {
                touches(change.span, message.sent)
                    && self.any(message.sent, |effect| is_session_loss(effect, message.producer))
            };
            change.mode == Mode::Forced && (touches(change.until_cutover(), message.sent) || is_told_late())
        };
        if self.changes_of(message.topic).any(is_resent) {
            return Some("in flight at a failover");
        }
        let is_renumbered = |effect: &Effect| matches!(effect, Effect::UnknownOutcome { producer } if producer == message.producer);
        self.any(message.sent, is_renumbered).then_some("in flight when another send timed out")
    }

    /// Returns the reason why the message, read from `cluster` at the time `handled`, may follow a later one of its key.
    pub(super) fn permits_reordering(
        &self,
        message: Subject<'_>,
        cluster: &str,
        handled: Duration,
    ) -> Option<&'static str> {
        let life = Span { began: message.sent.began, ended: handled };
        for change in self.changes_of(message.topic) {
            if !touches(change.span, life) && !change.mode.is_grow() {
                continue;
            }
            if change.mode == Mode::Forced && change.from == cluster {
                return Some("on the source of a failover");
            }
            // A client without a session is not awaited. Only an increase depends on the members for its order.
            let has_missed_it = |(effect, window): &(Effect, Span)| {
                let is_involved = is_session_loss(effect, message.producer)
                    || change.mode.is_grow() && is_session_loss_of_member(effect);
                is_involved && touches(*window, change.until_cutover()) && touches(*window, life)
            };
            let is_exposed = change.mode.is_grow() || change.mode != Mode::Strict && change.from == cluster;
            if is_exposed && self.windows.iter().any(has_missed_it) {
                return Some("a client had no session at the cutover");
            }
        }
        let is_increased =
            |effect: &Effect| matches!(effect, Effect::PlainIncrease { topic } if topic == message.topic);
        self.any(life, is_increased).then_some("partitions added without a barrier")
    }
}

fn is_session_loss(effect: &Effect, of: &str) -> bool {
    matches!(effect, Effect::SessionLoss { process } if process.as_ref().is_none_or(|name| name == of))
}

fn is_session_loss_of_member(effect: &Effect) -> bool {
    matches!(effect, Effect::SessionLoss { process: Some(name) } if name.starts_with("member"))
}
