//! The operator's side of a failover: checks that a topic could fail over to a cluster, and creates it there.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};
use zms_core::{
    consumer::retry_topic,
    metadata::name::{ClusterName, TopicName},
    migration::{
        Blocker, BrokerAction, BrokerQuery, BrokerResponse, Cause, Check, CheckStatus, Mode,
        PartitionResponse, Risk,
    },
    zmsctl,
};

use super::{clients, query, status::TopicStatus};
use crate::admin::{Admin, AdminError, java};
use crate::migration::{
    MigrationError, MigrationOptions, Migrator,
    failure_topics::links,
    grow::request_partitions,
    hand_over::{Inquiry, store},
    inventory::SCAN_AGE,
    options::PreflightScope,
    preflight::{CLIENT_ACCESS, DrainCache, ENGINES, INTERNAL_TOPIC, OTHER_CHECKS, READS, TARGET_OWNER},
    target::{self, TargetTopic},
    verify::accepts_writes,
};

const NAME: &str = "standby";
const RETRY: &str = "resolve that, then run the command again";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of topics that are checked at a time.
const CONCURRENCY: usize = 16;

impl Migrator {
    /// Checks for each topic whether a failover to its standby would work. Writes nothing. Cancel safe.
    ///
    /// The results are those of the preflight checks. One blocks if the failover would not start, or if clients could not
    /// use the standby. What would block only a planned migration is a warning.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn check_standbys(
        &self,
        standbys: &[(TopicName, ClusterName)],
    ) -> Result<Vec<Vec<Check>>, MigrationError> {
        let batch = &DrainCache::default();
        let checks = standbys.iter().map(|(topic, standby)| async move {
            let mut checks = self.preflight_standby(topic, standby, PreflightScope::Standby, batch).await?;
            if checks.iter().all(|check| check.status != CheckStatus::Block) {
                checks.extend(self.missing_topic(topic, standby).await);
                checks.extend(self.silent_producers(topic).await?);
            }
            Ok(checks)
        });
        stream::iter(checks.collect::<Vec<_>>()).buffered(CONCURRENCY).try_collect().await
    }

    /// Creates each topic on its standby like a migration would, or adds the partitions that it lacks there, unless a check
    /// blocks. Returns the checks as [`check_standbys`](Self::check_standbys) does. The topics' entries are not changed.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn prepare_standbys(
        &self,
        standbys: &[(TopicName, ClusterName)],
    ) -> Result<Vec<Vec<Check>>, MigrationError> {
        let batch = &DrainCache::default();
        let checks = standbys.iter().map(|(topic, standby)| async move {
            let mut checks = self.preflight_standby(topic, standby, PreflightScope::Standby, batch).await?;
            let mut blocks = checks.iter().filter(|check| check.status == CheckStatus::Block).peekable();
            if blocks.peek().is_some() && blocks.all(|check| check.name == target::TOPIC) {
                match self.grow_standby(topic, standby).await? {
                    Ok(()) => {
                        checks =
                            self.preflight_standby(topic, standby, PreflightScope::Standby, batch).await?;
                    }
                    Err(reason) => {
                        let detail = format!("partitions cannot be added on {standby}: {reason}");
                        checks.push(Check::block(NAME, detail, RETRY));
                    }
                }
            }
            // An empty topic that exists already may be another team's, so only a new one is adopted.
            if checks.iter().all(|check| check.status != CheckStatus::Block)
                && let Some(missing) = self.missing_topic(topic, standby).await
            {
                let failure = self.create_on_standby(topic, standby, &checks, missing).await?;
                if failure.is_none() {
                    self.adopt(topic, standby).await?;
                }
                checks.extend(failure);
            }
            if checks.iter().all(|check| check.status != CheckStatus::Block) {
                Box::pin(self.remember_plain_groups(topic, batch)).await?;
            }
            Ok(checks)
        });
        stream::iter(checks.collect::<Vec<_>>()).buffered(CONCURRENCY).try_collect().await
    }

    /// Returns the status that a [`Controller`](super::Controller) would report for each of `topics` that has
    /// a standby. Probes their clusters and checks their standbys, and writes nothing. What is not known
    /// after `timeout` leaves a topic unprotected. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Registry`].
    pub async fn failover_status(
        &self,
        topics: &[TopicName],
        timeout: Duration,
    ) -> Result<Vec<TopicStatus>, MigrationError> {
        query::status(self, topics, timeout).await
    }

    /// The topic may fail over before a controller has searched its cluster.
    async fn remember_plain_groups(
        &self,
        topic: &TopicName,
        batch: &DrainCache,
    ) -> Result<(), MigrationError> {
        let Some(route) = store::route(&self.shared, topic).await? else { return Ok(()) };
        let shared = &self.shared.patient();
        let scan = batch.groups.get(&shared.clusters, &route.home, SCAN_AGE).await;
        Inquiry::new(shared, topic).searching(&route.home, scan).update().await
    }

    /// Returns the first reason why a failover may not work, and the topic's `min.insync.replicas` on each
    /// cluster. A fact that cannot be read is a reason.
    pub(super) async fn standby_problem(
        &self,
        topic: &TopicName,
        standby: &ClusterName,
    ) -> (Option<String>, BTreeMap<ClusterName, usize>) {
        let batch = DrainCache::default();
        let mut checks = match self.preflight_standby(topic, standby, PreflightScope::Readiness, &batch).await
        {
            Ok(checks) => checks,
            Err(error) => return (Some(format!("the standby cannot be checked: {error}")), BTreeMap::new()),
        };
        if checks.iter().all(|check| check.status != CheckStatus::Block) {
            checks.extend(self.missing_topic(topic, standby).await);
            checks.extend(self.unusable_dead_letter_topic(topic).await.unwrap_or_else(|error| {
                Some(Check::unknown(NAME, format!("the dead-letter topics cannot be read: {error}"), RETRY))
            }));
        }
        // Settings that cannot be compared do not keep the standby from accepting writes.
        checks.retain(|check| check.status == CheckStatus::Block || check.name != target::SETTINGS);
        let problem = worst(&checks).map(Check::to_string);
        (problem, self.min_in_sync(topic, standby).await)
    }

    /// Finds a dead-letter topic that is on another cluster than `topic`, and does not accept writes there.
    /// The monitor judges the others by whether they would fail over too.
    async fn unusable_dead_letter_topic(&self, topic: &TopicName) -> Result<Option<Check>, AdminError> {
        let names = links::topics(&self.shared, topic).await?;
        let admin = Admin::new(Arc::clone(&self.shared.registry));
        for name in names {
            let cluster = match admin.topic(&name).await {
                Err(AdminError::Missing { .. }) => continue,
                entry => entry?.cluster,
            };
            if cluster == admin.topic(topic).await?.cluster {
                continue;
            }
            let mut check = accepts_writes(&self.shared.clusters, &name, &cluster).await;
            if check.status != CheckStatus::Pass {
                check.detail = describe_failure_topic(&name, &format!("is not usable: {}", check.detail));
                return Ok(Some(check));
            }
        }
        Ok(None)
    }

    async fn min_in_sync(&self, topic: &TopicName, standby: &ClusterName) -> BTreeMap<ClusterName, usize> {
        let source =
            Admin::new(Arc::clone(&self.shared.registry)).topic(topic).await.ok().map(|it| it.cluster);
        let mut found = BTreeMap::new();
        for cluster in source.into_iter().chain([standby.clone()]) {
            let query = BrokerQuery::Topic { cluster: cluster.clone() };
            if let BrokerResponse::Topic(Some(facts)) = self.shared.clusters.answer(topic, query).await {
                found.extend(
                    facts
                        .settings
                        .get("min.insync.replicas")
                        .and_then(|it| Some((cluster, it.parse().ok()?))),
                );
            }
        }
        found
    }

    /// A forced migration does not compare the clusters, so this runs the checks of an ordered one.
    async fn preflight_standby(
        &self,
        topic: &TopicName,
        standby: &ClusterName,
        scope: PreflightScope,
        batch: &DrainCache,
    ) -> Result<Vec<Check>, MigrationError> {
        let options = MigrationOptions::to(standby.clone()).accept_legacy().checks(scope);
        let mut checks = Box::pin(self.preflight_in(topic, &options, batch)).await?.checks;
        // These results describe a migration that starts now.
        checks.retain(|check| match check.name {
            "history" | "backlog" => false,
            "write-fence" | "producers" => check.status != CheckStatus::Warn,
            _ => true,
        });
        if checks.iter().all(|check| check.status != CheckStatus::Block) {
            return Ok(checks);
        }
        let forced = Box::pin(self.preflight_in(topic, &options.mode(Mode::Forced), batch)).await?.checks;
        // A topic that does not exist on the standby yet is the caller's concern.
        let will_be_created =
            checks.iter().any(|it| it.name == target::TOPIC && it.status == CheckStatus::Pass);
        let blocks = forced.into_iter().filter(|check| check.status == CheckStatus::Block);
        let missing = Cause::Refusal(Box::new(Blocker::NoSuchTopic { cluster: standby.clone() }));
        let blocks: Vec<_> = blocks.filter(|check| !(will_be_created && check.cause == missing)).collect();
        checks.retain(|check| blocks.iter().all(|block| block.detail != check.detail));
        for check in checks.iter_mut().filter(|check| check.status == CheckStatus::Block) {
            if !affects_clients(check) {
                check.status = CheckStatus::Warn;
            }
        }
        checks.extend(blocks);
        Ok(checks)
    }

    async fn missing_topic(&self, topic: &TopicName, standby: &ClusterName) -> Option<Check> {
        let found = self.shared.clusters.answer(topic, BrokerQuery::Topic { cluster: standby.clone() }).await;
        let detail = match found {
            BrokerResponse::Topic(Some(_)) => return None,
            BrokerResponse::Unreadable(reason) => {
                format!("the topic cannot be described on {standby}: {reason}")
            }
            _ => format!("the topic does not exist on {standby}"),
        };
        Some(Check::block(NAME, detail, zmsctl!("topic set {} --standby {}", topic, standby).to_string()))
    }

    /// Finds a topic whose registered producers cannot confirm an outage.
    async fn silent_producers(&self, topic: &TopicName) -> Result<Option<Check>, MigrationError> {
        let (reports, _) = clients::producer_reports(&self.shared, topic, None).await?;
        let detail = "none of the registered producers reports on its cluster, so no outage can be confirmed";
        let remedy = "run a producer that uses this SDK; Java clients do not report";
        Ok((!reports.is_empty() && reports.iter().all(|report| report.probe.is_none()))
            .then(|| Check::warn(NAME, detail, remedy)))
    }

    /// Raises the standby's partition count to the source's. No client uses the standby, so no order is at stake.
    async fn grow_standby(
        &self,
        topic: &TopicName,
        standby: &ClusterName,
    ) -> Result<Result<(), String>, MigrationError> {
        let Some(entry) = self.reader().read(topic).await?.topic else { return Ok(Ok(())) };
        let (wanted, found) =
            (self.partitions(topic, &entry.value.cluster).await, self.partitions(topic, standby).await);
        let Some((wanted, _)) = wanted.zip(found).filter(|(wanted, found)| found < wanted) else {
            return Ok(Ok(()));
        };
        if let PartitionResponse::Refused(reason) | PartitionResponse::Failed(reason) =
            request_partitions(&self.shared.clusters, topic, (standby, wanted), false).await
        {
            return Ok(Err(reason));
        }
        // The brokers learn of the partitions after the response.
        let deadline = Instant::now() + BrokerAction::LIMIT;
        while Instant::now() < deadline {
            let ends = self.shared.clusters.answer(topic, BrokerQuery::ends(standby)).await;
            if matches!(ends, BrokerResponse::Ends(ends) if ends.len() >= wanted) {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(Ok(()))
    }

    async fn partitions(&self, topic: &TopicName, cluster: &ClusterName) -> Option<usize> {
        match self.shared.clusters.answer(topic, BrokerQuery::Topic { cluster: cluster.clone() }).await {
            BrokerResponse::Topic(facts) => facts.map(|facts| facts.partitions),
            _ => None,
        }
    }

    /// Returns a block if the topic is not on the standby afterwards, which is `missing` if the source cannot
    /// be read.
    async fn create_on_standby(
        &self,
        topic: &TopicName,
        standby: &ClusterName,
        checks: &[Check],
        missing: Check,
    ) -> Result<Option<Check>, MigrationError> {
        let (clusters, state) = (&self.shared.clusters, &self.reader().read(topic).await?);
        let Some(source) = state.topic.as_ref().map(|entry| &entry.value.cluster) else {
            return Ok(Some(missing));
        };
        let found = clusters.answer(topic, BrokerQuery::Topic { cluster: source.clone() }).await;
        let BrokerResponse::Topic(Some(facts)) = found else { return Ok(Some(missing)) };
        let accepted = checks.iter().filter_map(|check| check.risk);
        let options = accepted.fold(MigrationOptions::to(standby.clone()), MigrationOptions::accept);
        let target = TargetTopic { clusters, topic, source, target: standby, state };
        let created = match target.create(facts.partitions, &options).await {
            Ok(true) => Ok(()),
            Ok(false) => {
                let (cluster, partitions, settings) = (standby.clone(), facts.partitions, facts.settings);
                let action = BrokerAction::CreateTopic { cluster, partitions, settings };
                clusters.turn().await.act(topic, action).await.map_err(|error| error.reason)
            }
            Err(error) => Err(error.to_string()),
        };
        Ok(created.err().map(|reason| {
            Check::block(NAME, format!("the topic cannot be created on {standby}: {reason}"), RETRY)
        }))
    }
}

/// Describes the `problem` of a retry or dead-letter topic, as the reason why another topic is unprotected.
pub(super) fn describe_failure_topic(name: &TopicName, problem: &str) -> String {
    format!(
        "{} {problem}; this does not keep the topic itself from failing over",
        retry_topic::describe(name)
    )
}

/// Returns whether a block means that clients would not get to the standby, or could not use it. The plan of
/// a forced migration does not show that while the standby lacks the topic.
fn affects_clients(check: &Check) -> bool {
    [target::TOPIC, TARGET_OWNER, CLIENT_ACCESS, ENGINES, INTERNAL_TOPIC, READS, java::FORMAT, java::ACCESS]
        .contains(&check.name)
        || matches!(check.risk, Some(Risk::SmallerMessageLimit | Risk::UnderMinIsr))
}

/// Returns the first block, or else the first fact that could not be read.
fn worst(checks: &[Check]) -> Option<&Check> {
    let first = |status| checks.iter().find(|check| check.status == status);
    first(CheckStatus::Block).or_else(|| match first(CheckStatus::Unknown)? {
        // What has kept the other checks from running is only a warning for a standby.
        skipped if skipped.name == OTHER_CHECKS => first(CheckStatus::Warn).or(Some(skipped)),
        unknown => Some(unknown),
    })
}
