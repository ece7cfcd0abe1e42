//! Chooses the partition assignor of a consumer that has none configured.
//!
//! A coordinator rejects a consumer that shares no assignor with the group's members, and librdkafka cannot offer eager
//! and cooperative assignors together. ZMS's Java client offers only `range`.

use crate::metadata::Format;

/// The librdkafka property that lists a consumer's assignors.
pub const ASSIGNOR_PROPERTY: &str = "partition.assignment.strategy";
/// The `client.id` with which a migration briefly joins an empty group to commit its offsets.
pub const MIGRATION_CLIENT_ID: &str = "zms-move";

/// Rejections in a row that count as a failure. Both rebalance protocols have been tried twice by then.
const MAX_REJECTIONS: u32 = 4;
/// Checks in a row that must find a consumer locked out, because a consumer registers before it joins.
const LOCKOUT_CHECKS: u32 = 2;
/// Checks for which a consumer that has switched waits for the other members to switch too.
const SWITCH_CHECKS: u32 = 8;

/// An assignor that librdkafka implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Assignor {
    /// `range`, eager.
    Range,
    /// `roundrobin`, eager.
    RoundRobin,
    /// `cooperative-sticky`.
    CooperativeSticky,
}

impl Assignor {
    /// Parses a name, or the first name of a list.
    pub fn parse(list: &str) -> Option<Self> {
        let first = list.split(',').next()?.trim();
        [Self::Range, Self::RoundRobin, Self::CooperativeSticky].into_iter().find(|it| it.name() == first)
    }

    /// The name in Kafka's group protocol.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// The value of [`ASSIGNOR_PROPERTY`] that votes for this assignor and admits as many other clients as possible.
    pub fn offer(self) -> &'static str {
        match self {
            Self::Range => "range,roundrobin",
            Self::RoundRobin => "roundrobin,range",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Whether a rebalance revokes all partitions.
    pub fn is_eager(self) -> bool {
        self != Self::CooperativeSticky
    }

    fn of_other_protocol(self) -> Self {
        if self.is_eager() { Self::CooperativeSticky } else { Self::Range }
    }
}

/// A consumer group as its coordinator describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDescription {
    /// The members' assignor. `None` for an empty group, during a rebalance, and with `group.protocol=consumer`.
    pub assignor: Option<String>,
    /// The `client.id` of each member.
    pub client_ids: Vec<String>,
    /// The group is empty, and some of its offsets are known to come from a client other than this SDK.
    pub has_foreign_offsets: bool,
}

impl GroupDescription {
    /// The number of members, without a migration's temporary member.
    pub fn consumers(&self) -> usize {
        self.client_ids.iter().filter(|id| *id != MIGRATION_CLIENT_ID).count()
    }

    /// The assignor that the group's consumers use.
    pub fn live_assignor(&self) -> Option<&str> {
        self.assignor.as_deref().filter(|_| self.consumers() > 0)
    }
}

/// The assignors that a registered consumer offers by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Peer {
    /// ZMS's Java client.
    RangeOnly,
    /// An SDK that negotiates its assignor.
    Negotiating,
}

/// The facts that a choice is based on.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct GroupFacts {
    /// The group on the cluster to join, if it could be described.
    pub group: Option<GroupDescription>,
    /// The assignor of the subscription's last membership, or of the group on the other cluster of a migration.
    pub previous: Option<Assignor>,
    /// The registered consumers, including this one. Empty if they could not be read.
    pub peers: Vec<Peer>,
    /// The format of the group's registry entry.
    pub format: Format,
}

impl GroupFacts {
    /// Returns the assignor that registered consumers require, if a member with `current` excludes them.
    pub fn required_instead_of(&self, current: Assignor) -> Option<Assignor> {
        self.required().filter(|required| required.is_eager() != current.is_eager())
    }

    /// Whether the group is known to have no consumers.
    pub fn is_empty(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.consumers() == 0)
    }

    /// The name of the assignor that the group's consumers use, if it is known.
    pub fn live_assignor(&self) -> Option<&str> {
        self.group.as_ref()?.live_assignor()
    }

    fn required(&self) -> Option<Assignor> {
        self.peers.contains(&Peer::RangeOnly).then_some(Assignor::Range)
    }

    fn preferred(&self) -> Assignor {
        let is_shared = self.format == Format::Properties
            || self.group.as_ref().is_some_and(|group| group.has_foreign_offsets);
        (self.live_assignor().and_then(Assignor::parse))
            .or(self.required())
            .or(self.previous)
            .unwrap_or(if is_shared { Assignor::Range } else { Assignor::CooperativeSticky })
    }

    /// Whether the consumers that negotiate account for all members.
    fn all_members_negotiate(&self) -> bool {
        let negotiating = self.peers.iter().filter(|peer| **peer == Peer::Negotiating).count();
        self.group.as_ref().is_some_and(|group| group.consumers() <= negotiating)
    }
}

/// One consumer's choice of assignor on one cluster.
///
/// The caller checks the group at intervals and passes the result to [`handle_rejected`](Self::handle_rejected) or
/// [`handle_joined`](Self::handle_joined). It replaces its client when [`assignor`](Self::assignor) changes.
#[derive(Debug, Clone)]
pub struct Negotiation {
    assignor: Assignor,
    rejections: u32,
    lockout_checks: u32,
    switch_checks_left: u32,
    /// The registered consumers at the last switch. A switch that fails is not repeated until they change.
    switched_for: Option<Vec<Peer>>,
}

impl Negotiation {
    /// Makes the first choice.
    pub fn new(facts: &GroupFacts) -> Self {
        let assignor = facts.preferred();
        Self { assignor, rejections: 0, lockout_checks: 0, switch_checks_left: 0, switched_for: None }
    }

    /// The coordinator rejects the current choice.
    pub fn handle_rejected(&mut self, facts: &GroupFacts) {
        if self.switch_checks_left > 0 && facts.required() == Some(self.assignor) {
            self.switch_checks_left -= 1;
            return;
        }
        self.switch_checks_left = 0;
        // The members that caused the rejection have left, or are about to.
        if facts.is_empty() {
            self.assignor = facts.preferred();
            return;
        }
        self.rejections = self.rejections.saturating_add(1);
        // Members that use an assignor which librdkafka lacks may offer others as well.
        let live = facts.live_assignor().and_then(Assignor::parse);
        self.assignor = live.unwrap_or(self.assignor.of_other_protocol());
    }

    /// The consumer is a member. Switches if that admits a registered consumer and all members can do the same.
    pub fn handle_joined(&mut self, facts: &GroupFacts) {
        (self.rejections, self.switch_checks_left) = (0, 0);
        self.switched_for.take_if(|peers| *peers != facts.peers);
        let can_switch = self.switched_for.is_none() && facts.all_members_negotiate();
        let Some(required) = facts.required_instead_of(self.assignor).filter(|_| can_switch) else {
            self.lockout_checks = 0;
            return;
        };
        self.lockout_checks += 1;
        if self.lockout_checks == LOCKOUT_CHECKS {
            self.assignor = required;
            (self.lockout_checks, self.switch_checks_left) = (0, SWITCH_CHECKS);
            self.switched_for = Some(facts.peers.clone());
        }
    }

    /// The current choice.
    pub fn assignor(&self) -> Assignor {
        self.assignor
    }

    /// Whether the coordinator has rejected every choice. The consumer keeps trying.
    pub fn has_failed(&self) -> bool {
        self.rejections >= MAX_REJECTIONS
    }
}

#[cfg(test)]
mod tests;
