//! Chooses between the clients' statistics and the brokers' offsets.

use tokio::time::Instant;

use super::{ClientStats, Observation};
use crate::{
    error::CommandError,
    ops::{
        backlog::{rate::OffsetRate, target::Kind},
        problem::Problem,
    },
};

/// Offsets that exceed a topic's reported rate by this factor reveal producers that neither register nor report.
const UNREPORTED: f64 = 1.05;

/// Messages or failures per second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Rate {
    pub(crate) per_second: f64,
    /// `clients`, `offsets` or `both`.
    pub(crate) source: &'static str,
    /// Some clients may be missing from it.
    pub(crate) is_partial: bool,
}

#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) instances: Option<usize>,
    pub(crate) rate: Result<Rate, Problem>,
    pub(crate) failures: Result<Rate, Problem>,
    /// The rate needs another sample of offsets, at this time.
    pub(crate) pending: Option<Instant>,
}

impl Summary {
    /// `observed` is `None` for a name that is not in the registry.
    pub(crate) fn new(
        kind: Kind,
        observed: Option<&Observation>,
        reports: &Result<ClientStats, Problem>,
    ) -> Self {
        let stats = reports.as_ref().copied().unwrap_or_default();
        let reported = |per_second, is_partial| {
            reports.clone().map(|_| Rate { per_second, source: "clients", is_partial })
        };
        let Some(observed) = observed else {
            let (rate, failures) = (reported(stats.rate, false), reported(stats.failures, false));
            return Self { instances: Some(stats.instances), rate, failures, pending: None };
        };
        // A client that has lost its registry session still reports.
        let reporting = stats.instances;
        let instances = match observed.instances {
            None | Some(0) if reporting > 0 => Some(reporting),
            plural => plural,
        };
        let is_covered = reporting > 0 && Some(reporting) >= instances;
        // The last report of a process outlives it, so a restart leaves too many.
        let is_exact = is_covered && Some(reporting) == instances;
        let unreported = |what: &str| {
            let reason = || CommandError::Unavailable(format!("not all of its clients report {what}")).into();
            Err(reports.clone().err().unwrap_or_else(reason))
        };

        let mut pending = None;
        let rate = match observed.rate.clone() {
            _ if (is_exact && kind == Kind::Group) || (is_covered && observed.broadcasters > 0) => {
                reported(stats.rate, false)
            }
            _ if observed.broadcasters > 0 && reporting != observed.broadcasters => unreported("a rate"),
            Ok(OffsetRate::PerSecond(offsets)) if observed.broadcasters > 0 => {
                Ok(Rate { per_second: offsets + stats.rate, source: "both", is_partial: false })
            }
            Ok(OffsetRate::PerSecond(offsets)) if is_exact && offsets <= stats.rate * UNREPORTED => {
                reported(stats.rate, false)
            }
            Ok(OffsetRate::PerSecond(per_second)) => {
                Ok(Rate { per_second, source: "offsets", is_partial: false })
            }
            Ok(OffsetRate::Pending(until)) => {
                pending = Some(until);
                if is_exact { reported(stats.rate, true) } else { unreported("a rate") }
            }
            Err(_) if is_covered => reported(stats.rate, false),
            Err(unknown) => Err(unknown),
        };
        let is_idle = instances == Some(0) && observed.rate == Ok(OffsetRate::PerSecond(0.0));
        let failures = if reporting > 0 || is_idle {
            reported(stats.failures, !is_covered && !is_idle)
        } else {
            unreported("failures")
        };
        Self { instances, rate, failures, pending }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outage() -> Problem {
        CommandError::Unavailable("timed out".to_owned()).into()
    }

    fn observed(instances: usize, offsets: Option<f64>) -> Observation {
        let rate = offsets.map(OffsetRate::PerSecond).ok_or_else(outage);
        Observation { instances: Some(instances), rate, ..Observation::unknown(outage()) }
    }

    /// Each of the `reporting` clients reports 100 messages per second.
    fn summary(kind: Kind, observed: &Observation, reporting: u8) -> Summary {
        let stats = ClientStats {
            instances: reporting.into(),
            rate: f64::from(reporting) * 100.0,
            ..ClientStats::default()
        };
        Summary::new(kind, Some(observed), &Ok(stats))
    }

    fn rate(summary: Summary) -> Option<(f64, &'static str)> {
        summary.rate.ok().map(|rate| (rate.per_second, rate.source))
    }

    #[test]
    fn a_rate_covers_all_clients_or_is_unknown() {
        for (case, kind, instances, reporting, offsets, expected) in [
            ("a blocked commit", Kind::Group, 1, 1, Some(0.0), Some((100.0, "clients"))),
            ("transaction markers", Kind::Group, 1, 1, Some(200.0), Some((100.0, "clients"))),
            ("a Java group", Kind::Group, 2, 0, Some(70.0), Some((70.0, "offsets"))),
            ("a mixed group", Kind::Group, 2, 1, Some(170.0), Some((170.0, "offsets"))),
            ("a restarted member", Kind::Group, 1, 2, Some(90.0), Some((90.0, "offsets"))),
            ("a mixed group in an outage", Kind::Group, 2, 1, None, None),
            ("a plain group in an outage", Kind::Group, 0, 0, None, None),
            ("reporting producers", Kind::Topic, 2, 2, Some(203.0), Some((200.0, "clients"))),
            ("a plain producer too", Kind::Topic, 2, 2, Some(250.0), Some((250.0, "offsets"))),
            ("no access to offsets", Kind::Topic, 2, 2, None, Some((200.0, "clients"))),
        ] {
            assert_eq!(rate(summary(kind, &observed(instances, offsets), reporting)), expected, "{case}");
        }
    }

    #[test]
    fn broadcast_instances_are_measured_only_by_their_reports() {
        let broadcast = |instances, reporting| {
            rate(summary(
                Kind::Group,
                &Observation { broadcasters: 2, ..observed(instances, Some(30.0)) },
                reporting,
            ))
        };
        assert_eq!(broadcast(2, 2), Some((200.0, "clients")));
        assert_eq!(broadcast(3, 2), Some((230.0, "both")));
        assert_eq!((broadcast(2, 1), broadcast(2, 0)), (None, None));
    }

    #[test]
    fn failures_are_complete_only_if_every_client_reports() {
        let is_partial = |instances, reporting, offsets| {
            let summary = summary(Kind::Group, &observed(instances, Some(offsets)), reporting);
            summary.failures.ok().map(|failures| failures.is_partial)
        };
        assert_eq!((is_partial(2, 2, 9.0), is_partial(2, 1, 9.0)), (Some(false), Some(true)));
        assert_eq!((is_partial(1, 0, 0.0), is_partial(0, 0, 9.0)), (None, None));
        assert_eq!(is_partial(0, 0, 0.0), Some(false));
    }
}
