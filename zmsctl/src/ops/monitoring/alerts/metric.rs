//! Measures the metric of a rule.

use std::sync::Arc;

use tokio::time::Instant;
use zms_core::zmsctl;
use zms_sdk_client::GroupName;
use zms_sdk_operator::admin::AdminError;

use super::{
    rule::{Metric, Rule, Value},
    sources::Sources,
};
use crate::{
    error::CommandError,
    ops::{
        backlog::{
            lag::{Bound, Lag},
            offset_reader::GroupProgress,
            target::{Kind, Target},
        },
        monitoring::traffic::{ClientStats, Observation, Rate, Sampler, Summary},
        problem::Problem,
    },
};

/// Measures the metric of one rule.
pub(crate) struct MetricReader {
    sources: Arc<Sources>,
    last_commit: Option<LastCommit>,
    sampler: Sampler,
    is_once: bool,
    has_warned: bool,
}

pub(crate) enum Measurement {
    /// A value, with its source if it is a rate.
    Ready(Value, Option<&'static str>),
    /// The rule needs another sample of offsets, at this time.
    Pending(Instant),
}

/// The last observed change of a group's committed offsets.
#[derive(Debug, Clone, Copy)]
struct LastCommit {
    committed_sum: i64,
    /// When this value was first observed.
    since: Instant,
    /// The value predates the first sample, so its true age is unknown.
    is_older: bool,
}

impl MetricReader {
    pub(crate) fn new(sources: Arc<Sources>, sampler: Sampler, is_once: bool) -> Self {
        Self { sources, last_commit: None, sampler, is_once, has_warned: false }
    }

    pub(crate) async fn measure(&mut self, rule: &Rule) -> Result<Measurement, CommandError> {
        let value = match rule.metric {
            Metric::Lag => lag(rule, self.progress(rule).await?.lag)?,
            Metric::Load => Value::Known(self.sources.loads.of(&rule.name).await?),
            Metric::Age => {
                let progress = self.progress(rule).await?;
                age(&mut self.last_commit, Instant::now(), progress)
            }
            Metric::Rate(kind) => {
                let summary = self.summary(kind, &rule.name).await;
                return self.rate(rule, summary.rate, summary.pending);
            }
            Metric::Failures(kind) => {
                let summary = self.summary(kind, &rule.name).await;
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
        rate: Result<Rate, Problem>,
        pending: Option<Instant>,
    ) -> Result<Measurement, CommandError> {
        const PARTIAL: &str = "only some of its clients report failures";
        let decides =
            |rate: &Rate| !rate.is_partial || rule.evaluate(Value::AtLeast(rate.per_second)).is_some();
        let rate = match (rate, pending) {
            (Ok(rate), _) if decides(&rate) => rate,
            (_, Some(until)) => return Ok(Measurement::Pending(until)),
            (Err(unknown), None) => return Err(unknown.into()),
            (Ok(_), None) if self.is_once => {
                return Err(CommandError::Unavailable(format!("{}: {PARTIAL}", rule.name)));
            }
            // An alert that the reporting clients have raised must also resolve.
            (Ok(rate), None) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    (self.sources.note)(&format!(
                        "warning: {rule}: {PARTIAL}; the rule does not cover the others"
                    ));
                }
                rate
            }
        };
        Ok(Measurement::Ready(Value::Known(rate.per_second), Some(rate.source)))
    }

    async fn summary(&mut self, kind: Kind, name: &str) -> Summary {
        let observed = match Target::read(&self.sampler.admin(), kind, name).await {
            Ok(targets) => self.sampler.observe(&targets).await.into_values().next(),
            Err(CommandError::Admin(AdminError::Missing { .. })) => None,
            Err(failure) => Some(Observation::unknown(failure.into())),
        };
        Summary::new(kind, observed.as_ref(), &self.stats(kind, name).map_err(Problem::from))
    }

    async fn progress(&self, rule: &Rule) -> Result<GroupProgress, CommandError> {
        let group = GroupName::new(&rule.name)?;
        self.sources.brokers.progress(&group, None).await
    }

    fn stats(&self, kind: Kind, name: &str) -> Result<ClientStats, CommandError> {
        let reader = self.sources.reader.as_ref();
        reader.map_or_else(|| Ok(ClientStats::default()), |reader| reader.stats(kind, name))
    }
}

/// A lag that lacks a cluster decides a rule only if any larger one would decide it the same way.
fn lag(rule: &Rule, lag: Lag) -> Result<Value, CommandError> {
    #[expect(clippy::cast_precision_loss, reason = "a lag is far below 2^53")]
    let count = lag.count as f64;
    let value = match lag.bound {
        None => Value::Known(count),
        Some(Bound::AtMost) => Value::AtMost(count),
        Some(Bound::AtLeast) => Value::AtLeast(count),
        Some(Bound::About) => Value::About(count),
    };
    if rule.evaluate(value).is_some() {
        Ok(value)
    } else {
        let name = &rule.name;
        Err(CommandError::Unavailable(format!(
            "the lag is {lag}; `{}` says what is missing",
            zmsctl!("group lag {}", name)
        )))
    }
}

/// Returns the seconds since the group's committed offsets changed, or 0 while it has no lag.
fn age(
    last_commit: &mut Option<LastCommit>,
    now: Instant,
    GroupProgress { lag, committed_sum }: GroupProgress,
) -> Value {
    let is_first = last_commit.is_none();
    let known = last_commit.filter(|known| known.committed_sum == committed_sum && lag.count > 0);
    let current =
        known.unwrap_or(LastCommit { committed_sum, since: now, is_older: is_first && lag.count > 0 });
    *last_commit = Some(current);
    let seconds = now.saturating_duration_since(current.since).as_secs_f64();
    if current.is_older { Value::AtLeast(seconds) } else { Value::Known(seconds) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_lag_with_both_bounds_is_not_reported_as_a_lower_bound() {
        let rule: Rule = "lag(billing) > 10".parse().unwrap();
        let about = |count| lag(&rule, Lag { count, bound: Some(Bound::About) }).ok();
        assert_eq!((about(11), about(10)), (Some(Value::About(11.0)), None));
    }

    #[test]
    fn age_is_a_lower_bound_until_the_group_commits_or_has_no_lag() {
        let start = Instant::now();
        let ages = |samples: &[(u64, i64, i64)]| {
            let mut last_commit = None;
            let sample = |&(second, lag, committed_sum): &(u64, i64, i64)| {
                age(
                    &mut last_commit,
                    start + Duration::from_secs(second),
                    GroupProgress { lag: Lag::exact(lag), committed_sum },
                )
            };
            samples.iter().map(sample).collect::<Vec<_>>()
        };
        let (known, at_least) = (Value::Known, Value::AtLeast);
        assert_eq!(ages(&[(0, 5, 7), (9, 6, 7)]), [at_least(0.0), at_least(9.0)]);
        assert_eq!(ages(&[(0, 5, 7), (9, 4, 8), (12, 4, 8)]), [at_least(0.0), known(0.0), known(3.0)]);
        assert_eq!(ages(&[(0, 0, 7), (9, 0, 7), (12, 1, 7)]), [known(0.0), known(0.0), known(3.0)]);
    }
}
