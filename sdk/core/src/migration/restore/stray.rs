//! Tells from its registration whether a client may not be following the registry.

use std::fmt;

use jiff::{civil::DateTime, tz::Offset};

use super::{KeptRoute, RESTORE_PROTO};
use crate::migration::{
    failover::ClientReport,
    registration::{RegistrationData, RegistrationName},
};

/// The reason why a change of the registry may not reach a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stray {
    /// The client says that it keeps this route.
    Keeps(Box<KeptRoute>),
    /// The client is of an earlier version, and has started before the registry was restored. Such a client
    /// ignores a registry that looks older than its route, and does not say so.
    CannotTell,
}

impl Stray {
    /// Judges the registration `name` with `data`. `restored_at_ms` is when the registry was created, or when
    /// the client's topic was repaired if that is later.
    pub fn of(name: &str, data: &[u8], restored_at_ms: u64) -> Option<Self> {
        if let Some(route) = ClientReport::parse(data).kept_route {
            return Some(Self::Keeps(route));
        }
        // ZMS's Java client has no data, and follows whatever the registry says.
        RegistrationData::parse(data).filter(|data| data.proto < RESTORE_PROTO)?;
        let started: DateTime = RegistrationName::parse(name).started_at.parse().ok()?;
        let started_at_ms = Offset::UTC.to_timestamp(started).ok()?.as_millisecond();
        (i128::from(started_at_ms) < i128::from(restored_at_ms)).then_some(Self::CannotTell)
    }

    /// Returns the route that the client keeps, if it says so.
    pub fn kept_route(&self) -> Option<&KeptRoute> {
        match self {
            Self::Keeps(route) => Some(route),
            Self::CannotTell => None,
        }
    }
}

impl fmt::Display for Stray {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keeps(route) => write!(f, "stays on {}, although {}", route.cluster, route.disagreement),
            Self::CannotTell => f.write_str(
                "has started before the registry was created or repaired, and is too old to say whether it follows it",
            ),
        }
    }
}
