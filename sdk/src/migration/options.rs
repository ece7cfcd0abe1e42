//! What a move is to be like.

use std::{
    hash::{BuildHasher, Hasher, RandomState},
    time::Duration,
};

use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::name::ClusterName,
    migration::{FenceKind, MigrationRequest, Mode, Record, Risk, SafetyOverrides},
};

/// A move to begin.
#[derive(Debug, Clone)]
pub struct MigrationOptions {
    pub(super) to: ClusterName,
    pub(super) mode: Mode,
    pub(super) fence: Option<FenceKind>,
    pub(super) accepts_legacy: bool,
    accepted_risks: Vec<Risk>,
    pub(super) copies_history: bool,
    hold_limit: Duration,
    pub(super) permits: SafetyOverrides,
}

impl MigrationOptions {
    /// A move to this cluster, in [`Mode::Ordered`].
    pub fn to(cluster: ClusterName) -> Self {
        Self {
            to: cluster,
            mode: Mode::Ordered,
            fence: None,
            accepts_legacy: false,
            copies_history: false,
            accepted_risks: Vec::new(),
            hold_limit: Duration::from_millis(Record::DEFAULT_HOLD_LIMIT_MS),
            permits: SafetyOverrides::default(),
        }
    }

    /// What the move promises; [`Mode::Ordered`] by default.
    #[must_use]
    pub fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Requires this write fence on the source. The default is [`FenceKind::Config`] where it is safe and permitted, and
    /// [`FenceKind::Unfenced`] elsewhere. Strict mode prefers [`FenceKind::Acl`] while Java producers are registered.
    /// A forced migration falls back to the default.
    #[must_use]
    pub fn fence(mut self, kind: FenceKind) -> Self {
        self.fence = Some(kind);
        self
    }

    /// Accepts clients that acknowledge nothing: ZMS's Java clients, and SDKs from before moves. What they send may
    /// overtake, and is handled all the same. Refused by default, but for modes that need nobody's word.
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
    }

    /// Copies the source's retained records to the target before the cutover. Needs ordered or strict mode, and a target that
    /// is empty or does not exist. [`Migrator::copy_rate`](super::Migrator::copy_rate) limits the rate.
    #[must_use]
    pub fn copy_history(mut self) -> Self {
        self.copies_history = true;
        self
    }

    /// How long a producer holds what is sent in one attempt at most; 10 s by default. No send fails by it whose own
    /// delivery timeout is longer.
    #[must_use]
    pub fn hold_limit(mut self, limit: Duration) -> Self {
        self.hold_limit = limit;
        self
    }

    /// What the move may pass over from the beginning; nothing by default.
    #[must_use]
    pub fn permits(mut self, permits: SafetyOverrides) -> Self {
        self.permits = permits;
        self
    }

    /// The move, under a new id.
    pub(super) fn to_move(&self) -> MigrationRequest {
        // The keys of the standard library's hash maps are drawn anew for each.
        let number = RandomState::new().build_hasher().finish();
        MigrationRequest {
            id: StartTag::new(format!("m{number:016x}")).expect("letters and digits"),
            to: self.to.clone(),
            mode: self.mode.clone(),
            legacy: self.accepts_legacy,
            hold_limit: self.hold_limit,
        }
    }
}
