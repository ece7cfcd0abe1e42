//! Decides which waits at the end of a migration need a timer. The coordinator and the plan both ask here.

use std::{fmt, time::Duration};

use super::{CoordinatorConfig, ObservedState, context::is_broadcast};
use crate::migration::{GroupKind, WriteFence};

/// How long the end offsets behind a fence must be stable. A broker checks a request and appends it in two
/// steps, so a request that has just passed the check is appended after the fence is confirmed. A broker in
/// `ZooKeeper` mode also reports a config before it enforces it.
const APPEND_TIME: Duration = Duration::from_secs(3);

/// The reason why no response of the brokers can end a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimerReason {
    /// The source has no fence that rejects every record.
    AcceptsWrites,
    /// A Java client is unregistered while it starts or restarts, and can miss a change of its entry then.
    JavaClients,
    /// A broadcast instance reads the source only if it runs during the migration.
    BroadcastGroup,
}

impl fmt::Display for TimerReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::AcceptsWrites => "no fence keeps every producer from writing to the source",
            Self::JavaClients => "Java clients can use the topic, and do not confirm their switch",
            Self::BroadcastGroup => "a broadcast instance that is restarting must still read the source",
        })
    }
}

/// The timers that phase `closing` needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClosingWaits {
    /// Why the whole replica lag must pass. With `None`, the end offsets are final once they have been stable
    /// for the [append time](Self::append_time) and the leaders confirm that no record awaits replication.
    pub lag: Option<TimerReason>,
    /// Why the linger must pass, if it must.
    pub linger: Option<TimerReason>,
}

impl ClosingWaits {
    /// Returns the waits of a migration that leaves `fence` behind. `legacy` admits unregistered Java
    /// clients.
    pub fn of(state: &ObservedState, fence: &WriteFence, legacy: bool) -> Self {
        let running = state.migration().filter(|record| record.is_running());
        let had_group = |kind: GroupKind| {
            let mut parts = state.parts.values().filter_map(|part| part.content());
            parts.any(|part| part.value.kind == kind && running.is_some_and(|it| it.id == part.value.id))
        };
        let members = || state.members.values().flat_map(|members| members.values());
        let has_java = legacy
            || had_group(GroupKind::Java)
            || state.producers.values().chain(members()).any(Option::is_none);
        let has_broadcast = had_group(GroupKind::Broadcast)
            || state.groups.values().any(|entry| entry.value.broadcast)
            || members().any(is_broadcast);
        // An ACL alone does not stop super users. A seal is lifted for a late record, but Java producers need
        // time to notice that the topic is read-only, and would fail under the seal.
        let lag = match (&fence.config, &fence.seal) {
            (None, None) => Some(TimerReason::AcceptsWrites),
            (None, Some(_)) if has_java => Some(TimerReason::JavaClients),
            _ => None,
        };
        let linger = lag
            .or((has_java || state.is_open_to_java()).then_some(TimerReason::JavaClients))
            .or(has_broadcast.then_some(TimerReason::BroadcastGroup));
        Self { lag, linger }
    }

    /// Returns how long the end offsets behind a fence must be stable at least.
    pub fn append_time(settings: &CoordinatorConfig) -> Duration {
        APPEND_TIME.min(settings.lag)
    }
}
