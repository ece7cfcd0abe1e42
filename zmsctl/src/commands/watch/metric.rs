//! The value that a rule looks at.

use std::sync::Arc;

use tokio::time::Instant;
use zms_sdk::{GroupName, admin::AdminError};

use super::rule::{Metric, Rule, Value};
use crate::{
    error::CommandError,
    metrics::{Brokers, Feed, Figures, Kind, Observation, Progress, Rate, Sampler, Summary, Target, Unknown},
    output::print::note,
};

/// Where values come from.
pub(super) struct Sources {
    pub(super) brokers: Arc<Brokers>,
    /// There when a rule needs it.
    pub(super) feed: Option<Feed>,
}

/// Measures for one rule.
pub(super) struct Gauge {
    sources: Arc<Sources>,
    standing: Option<Standing>,
    sampler: Sampler,
    is_once: bool,
    has_warned: bool,
}

pub(super) enum Measurement {
    /// A value, with its source if it is a rate.
    Ready(Value, Option<&'static str>),
    /// The rule needs another sample of offsets, at this time.
    Pending(Instant),
}

/// Where a group stands.
#[derive(Debug, Clone, Copy)]
struct Standing {
    position: i64,
    /// When it was first seen there.
    since: Instant,
    /// It came there before anybody looked.
    is_older: bool,
}

impl Gauge {
    pub(super) fn new(sources: Arc<Sources>, sampler: Sampler, is_once: bool) -> Self {
        Self { sources, standing: None, sampler, is_once, has_warned: false }
    }

    pub(super) async fn measure(&mut self, rule: &Rule) -> Result<Measurement, CommandError> {
        let value = match rule.metric {
            Metric::Lag => Value::Known(whole(self.progress(rule).await?.lag)),
            Metric::Age => {
                let progress = self.progress(rule).await?;
                age(&mut self.standing, Instant::now(), progress)
            }
            Metric::Rate(kind) => {
                let summary = self.summary(kind, &rule.of).await;
                return self.rate(rule, summary.rate, summary.pending);
            }
            Metric::Failures(kind) => {
                let summary = self.summary(kind, &rule.of).await;
                // Offsets matter only to show that a name without instances is idle.
                return self.rate(
                    rule,
                    summary.failures,
                    summary.pending.filter(|_| summary.instances == Some(0)),
                );
            }
        };
        Ok(Measurement::Ready(value, None))
    }

    fn rate(
        &mut self,
        rule: &Rule,
        rate: Result<Rate, Unknown>,
        pending: Option<Instant>,
    ) -> Result<Measurement, CommandError> {
        const PARTIAL: &str = "only some of its clients report failures";
        let decides = |rate: &Rate| !rate.is_partial || rule.judge(Value::AtLeast(rate.per_second)).is_some();
        let rate = match (rate, pending) {
            (Ok(rate), _) if decides(&rate) => rate,
            (_, Some(until)) => return Ok(Measurement::Pending(until)),
            (Err(unknown), None) => return Err(unknown.into()),
            (Ok(_), None) if self.is_once => {
                return Err(CommandError::NoAnswer(format!("{}: {PARTIAL}", rule.of)));
            }
            // An alert that the reporting clients have raised must also resolve.
            (Ok(rate), None) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    note(&format!("warning: {rule}: {PARTIAL}; the rule does not cover the others"));
                }
                rate
            }
        };
        Ok(Measurement::Ready(Value::Known(rate.per_second), Some(rate.source)))
    }

    async fn summary(&mut self, kind: Kind, name: &str) -> Summary {
        let observed = match Target::read(&self.sampler.admin(), kind, name).await {
            Ok(target) => self.sampler.observe(&[target]).await.into_values().next(),
            Err(CommandError::Admin(AdminError::Missing { .. })) => None,
            Err(failure) => Some(Observation::unknown(failure.into())),
        };
        Summary::new(kind, observed.as_ref(), &self.figures(kind, name).map_err(Unknown::from))
    }

    async fn progress(&self, rule: &Rule) -> Result<Progress, CommandError> {
        let group = GroupName::new(&rule.of).map_err(|error| CommandError::Usage(error.to_string()))?;
        self.sources.brokers.progress(&group).await
    }

    fn figures(&self, kind: Kind, of: &str) -> Result<Figures, CommandError> {
        let feed = self.sources.feed.as_ref();
        feed.map_or_else(|| Ok(Figures::default()), |feed| feed.figures(kind, of))
    }
}

/// Seconds since a group has moved; none while there is nothing to handle.
fn age(standing: &mut Option<Standing>, now: Instant, Progress { lag, position }: Progress) -> Value {
    let is_first = standing.is_none();
    let known = standing.filter(|known| known.position == position && lag > 0);
    let here = known.unwrap_or(Standing { position, since: now, is_older: is_first && lag > 0 });
    *standing = Some(here);
    let seconds = now.saturating_duration_since(here.since).as_secs_f64();
    if here.is_older { Value::AtLeast(seconds) } else { Value::Known(seconds) }
}

#[expect(clippy::cast_precision_loss, reason = "nobody writes a rule about the last of 2^53 messages")]
fn whole(number: i64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn how_long_a_group_stands_is_known_once_it_was_seen_to_move_or_to_have_nothing_to_do() {
        let start = Instant::now();
        let ages = |looks: &[(u64, i64, i64)]| {
            let mut standing = None;
            let look = |&(second, lag, position): &(u64, i64, i64)| {
                age(&mut standing, start + Duration::from_secs(second), Progress { lag, position })
            };
            looks.iter().map(look).collect::<Vec<_>>()
        };
        let (known, at_least) = (Value::Known, Value::AtLeast);
        assert_eq!(ages(&[(0, 5, 7), (9, 6, 7)]), [at_least(0.0), at_least(9.0)]);
        assert_eq!(ages(&[(0, 5, 7), (9, 4, 8), (12, 4, 8)]), [at_least(0.0), known(0.0), known(3.0)]);
        assert_eq!(ages(&[(0, 0, 7), (9, 0, 7), (12, 1, 7)]), [known(0.0), known(0.0), known(3.0)]);
    }
}
