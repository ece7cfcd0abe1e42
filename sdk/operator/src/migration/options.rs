//! The options of a new migration.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::name::{ClusterName, TopicName},
    migration::{FenceKind, MigrationRequest, Mode, ObservedState, Risk, SafetyOverrides},
};

/// Options for [`Migrator::start`](super::Migrator::start).
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of its own")]
pub struct MigrationOptions {
    pub(super) to: ClusterName,
    pub(super) mode: Mode,
    pub(super) fence: Option<FenceKind>,
    pub(super) accepts_legacy: bool,
    accepted_risks: Vec<Risk>,
    pub(super) copies_history: bool,
    /// The topics of a drain that get a history copy although the others do not.
    pub(super) copied_topics: Arc<BTreeSet<TopicName>>,
    /// Whether each of these plain groups loads the history at every start.
    pub(super) history_loaders: BTreeMap<String, bool>,
    /// The topic is a retry or dead-letter topic that follows the topic of its group.
    pub(super) is_taken_along: bool,
    /// Another process may be running the same drain, and may start this migration first.
    pub(super) joins_others: bool,
    hold_limit: Duration,
    producers_quiet_period: Option<Duration>,
    pub(super) overrides: SafetyOverrides,
    pub(super) checks: PreflightScope,
    pub(super) precondition: Option<Precondition>,
}

/// The preflight checks that a migration runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PreflightScope {
    All,
    /// The topic may migrate without the other topics of its groups.
    SingleTopic,
    /// Only what an outage can have changed. The other checks ran in advance, and sends are waiting.
    Failover,
    /// Like `SingleTopic`, for a failover that may happen at any time.
    Standby,
    /// Those checks of `Standby` that decide whether the failover would work. They are cheap enough to repeat.
    Readiness,
}

impl PreflightScope {
    pub(super) fn is_for_standby(self) -> bool {
        matches!(self, Self::Standby | Self::Readiness)
    }
}

/// The registry state that a controller has based its decision on.
#[derive(Debug, Clone, Copy)]
pub(super) struct Precondition {
    pub(super) entry_version: i32,
    pub(super) record_version: Option<i32>,
    pub(super) deadline: Instant,
}

impl Precondition {
    pub(super) fn holds(&self, state: &ObservedState) -> bool {
        state.topic.as_ref().map(|entry| entry.version) == Some(self.entry_version)
            && state.record.version() == self.record_version
            && Instant::now() <= self.deadline
    }
}

impl MigrationOptions {
    /// Creates the default options for a migration to `cluster`.
    pub fn to(cluster: ClusterName) -> Self {
        Self {
            to: cluster,
            mode: Mode::Ordered,
            fence: None,
            accepts_legacy: false,
            copies_history: false,
            copied_topics: Arc::default(),
            history_loaders: BTreeMap::new(),
            is_taken_along: false,
            joins_others: false,
            accepted_risks: Vec::new(),
            hold_limit: Duration::ZERO,
            producers_quiet_period: None,
            overrides: SafetyOverrides::default(),
            checks: PreflightScope::All,
            precondition: None,
        }
    }

    /// Sets the ordering guarantee. Defaults to [`Mode::Ordered`].
    #[must_use]
    pub fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Requires this write fence on the source. The default is [`FenceKind::Config`] where it is safe and permitted,
    /// [`FenceKind::Seal`] on `RocketMQ`, and
    /// [`FenceKind::Unfenced`] elsewhere. Strict mode prefers [`FenceKind::Acl`] while Java producers are registered.
    /// A forced migration falls back to the default.
    #[must_use]
    pub fn fence(mut self, kind: FenceKind) -> Self {
        self.fence = Some(kind);
        self
    }

    /// Accepts ZMS's Java clients, which take no part in migrations. Their records are still
    /// consumed, but possibly out of order. By default, such clients block all modes except strict and forced.
    #[must_use]
    pub fn accept_legacy(mut self) -> Self {
        self.accepts_legacy = true;
        self
    }

    /// Accepts a risk: the preflight checks that would block the migration because of it only warn.
    #[must_use]
    pub fn accept(mut self, risk: Risk) -> Self {
        self.accepted_risks.push(risk);
        self
    }

    pub(super) fn accepts(&self, risk: Risk) -> bool {
        self.accepted_risks.contains(&risk)
            || (risk == Risk::ConsumerRestarts && self.accepts(Risk::StrandedConsumers))
    }

    /// Returns whether a retry or dead-letter topic that fails its checks keeps this migration from starting.
    /// During an outage, nothing may delay the topic itself.
    pub(super) fn waits_for_followers(&self) -> bool {
        self.mode != Mode::Forced
    }

    /// A failover must go ahead without the facts of a dead cluster, and so must the checks that predict one.
    pub(super) fn requires_every_read(&self) -> bool {
        self.mode != Mode::Forced && !self.checks.is_for_standby() && !self.accepts(Risk::Unchecked)
    }

    /// Copies the source's retained records to the target before the cutover. Needs ordered or strict mode, and a target that
    /// is empty or does not exist. [`Migrator::copy_rate`](super::Migrator::copy_rate) limits the rate. The
    /// letters in the dead-letter topics of the topic's groups are copied with this option, and only with it.
    #[must_use]
    pub fn copy_history(mut self) -> Self {
        self.copies_history = true;
        self
    }

    /// Like [`copy_history`](Self::copy_history), for only these topics of a drain.
    #[doc(hidden)]
    #[must_use]
    pub fn copy_history_of(mut self, topics: BTreeSet<TopicName>) -> Self {
        self.copied_topics = Arc::new(topics);
        self
    }

    /// Says whether a plain group that has never committed reads the topic from its beginning at every start.
    /// If it does, it gets no start offsets. Otherwise it gets offsets behind the copied records. A running
    /// group without commits blocks a [history copy](Self::copy_history) until this is known.
    #[must_use]
    pub fn loads_history(mut self, group: impl Into<String>, loads_history: bool) -> Self {
        self.history_loaders.insert(group.into(), loads_history);
        self
    }

    /// Sets the longest pause of producers in one cutover attempt. It is lowered to a third of the
    /// shortest delivery timeout.
    ///
    /// By default, or with zero, an attempt waits for the producers for 0.6 s or twice their recent round
    /// trips, and lasts 10 s at most.
    #[must_use]
    pub fn hold_limit(mut self, limit: Duration) -> Self {
        self.hold_limit = limit;
        self
    }

    /// Leaves the source open after the cutover, until it has had no write for `period`. Producers without this
    /// SDK can then move to the target without a failed send, but their records may be handled out of order.
    ///
    /// It has no effect in strict and forced mode, or with a history copy, which would lack the late records.
    #[must_use]
    pub fn await_producers(mut self, period: Duration) -> Self {
        self.producers_quiet_period = Some(period);
        self
    }

    pub(super) fn awaits_producers(&self) -> Option<Duration> {
        let can_stay_open = matches!(self.mode, Mode::Ordered | Mode::Fast) && !self.copies_history;
        self.producers_quiet_period.filter(|_| can_stay_open)
    }

    /// Waives safety checks from the start. By default none is waived.
    #[must_use]
    pub fn permits(mut self, overrides: SafetyOverrides) -> Self {
        self.overrides = overrides;
        self
    }

    pub(super) fn checks(mut self, scope: PreflightScope) -> Self {
        self.checks = scope;
        self
    }

    /// Starts the migration only while `precondition` holds. Otherwise the run has nothing to do.
    pub(super) fn only_if(mut self, precondition: Precondition) -> Self {
        self.precondition = Some(precondition);
        self
    }

    /// Returns a request with a new random id.
    pub(super) fn to_request(&self) -> MigrationRequest {
        MigrationRequest {
            id: StartTag::new(format!("m{:016x}", fastrand::u64(..))).expect("letters and digits"),
            to: self.to.clone(),
            mode: self.mode.clone(),
            legacy: self.accepts_legacy,
            hold_limit: self.hold_limit,
        }
    }
}
