//! Plans a rebalance that is safe without an operator: it moves only topics that our clients use and whose
//! migrations can end, and it deletes only copies that nobody needs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use zms_core::{placement::Assignment, stats::statistics::is_internal, zmsctl};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{
    Check, CheckStatus, DrainProgress, MigrationOptions, MigrationOutcome, Migrator, TopicState, hand_over,
};

use super::{PoolLoad, moves::CheckedMoves};
use crate::{
    error::CommandError,
    ops::{
        CONCURRENCY,
        inventory::{Inventory, loss},
        removal::{
            obstacle,
            retire::{Examiner, Overrides, Prospect, Retirement, check_auto_creation},
        },
    },
    time::now_ms,
};

/// A topic that has migrated stays this long, because the traffic of the last day is not on its new cluster.
const REST_MS: u64 = 24 * 3_600_000;
/// The preflight check that finds stopped consumers with unread records.
const BACKLOG: &str = "backlog";

pub(crate) struct Rebalance {
    pub(crate) load: PoolLoad,
    pub(crate) checked: CheckedMoves,
    /// The running migrations to resume, with their sources and targets.
    pub(crate) resumed: BTreeMap<TopicName, (ClusterName, ClusterName)>,
    /// The topics that stay because they have migrated recently.
    pub(crate) resting: Vec<TopicName>,
    /// The topics that stay because none of our clients is known to use them.
    pub(crate) unused: BTreeSet<TopicName>,
    /// `None` unless former copies are to be retired.
    pub(crate) copies: Option<FormerCopies>,
}

/// The copies that this and earlier migrations leave behind.
#[derive(Default)]
pub(crate) struct FormerCopies {
    pub(crate) to_retire: Vec<Retirement>,
    /// Each has a check that forbids its deletion.
    pub(crate) kept: Vec<Retirement>,
    /// The check that forbids every deletion on one of the clusters, and that the operator can override.
    pub(crate) refusal: Option<Check>,
}

impl Rebalance {
    /// Fails unless the load of every cluster is known.
    pub(crate) fn check_loads(load: &PoolLoad) -> Result<(), CommandError> {
        match load.members.iter().find_map(|it| Some((&it.name, it.problem()?))) {
            None => Ok(()),
            Some((cluster, problem)) => Err(CommandError::Unavailable(format!(
                "{problem}; fix that, or take the cluster out of the pool: {}",
                zmsctl!("cluster set {} --no-pool", cluster)
            ))),
        }
    }

    /// Returns a warning for each pattern that matches no topic. If the rebalance `retires` copies, such a
    /// pattern is an error, because a misspelt one would delete the copies that it was meant to keep.
    pub(crate) fn check_exclusions(
        load: &PoolLoad,
        patterns: &[glob::Pattern],
        retires: bool,
    ) -> Result<Vec<String>, CommandError> {
        let former = load.former_copies.iter().map(|(_, topic)| topic);
        let topics = load.units.iter().flat_map(|unit| &unit.topics).chain(load.running.keys()).chain(former);
        let unused = patterns.iter().filter(|it| !topics.clone().any(|topic| it.matches(topic.as_str())));
        let warnings: Vec<_> = unused
            .map(|pattern| format!("--exclude '{pattern}' matches no topic of pool {}", load.name))
            .collect();
        match warnings.first() {
            Some(first) if retires => Err(CommandError::Refused(format!("{first}; nothing was changed"))),
            _ => Ok(warnings),
        }
    }

    pub(crate) async fn plan(
        inventory: &Inventory<'_>,
        migrator: &Migrator,
        mut load: PoolLoad,
        max_moves: usize,
        includes: impl Fn(&TopicName) -> bool,
        options_for: impl Fn(&ClusterName) -> MigrationOptions,
    ) -> Result<Self, CommandError> {
        let may_move = |topic: &TopicName| includes(topic) && !is_internal(topic.as_str());
        let topics = load.units.iter().flat_map(|unit| &unit.topics).filter(|topic| may_move(topic));
        let unused = inventory.used_by_others(topics.filter(|it| !load.running.contains_key(*it))).await?;
        let mut resting = Vec::new();
        for (names, unit) in load.units.iter().zip(&mut load.model.units) {
            let is_resting = names.migrated_at_ms.is_some_and(|at| now_ms().saturating_sub(at) < REST_MS);
            unit.is_pinned |=
                is_resting || names.topics.iter().any(|it| !may_move(it) || unused.contains(it));
            resting.extend(names.topics.iter().filter(|_| is_resting).cloned());
        }
        let level = |assignment: &mut Assignment<'_>| assignment.level(max_moves);
        let mut checked =
            CheckedMoves::plan(&mut load, migrator, options_for, forbids_unattended_move, level).await?;
        let mut resumed = load.running.clone();
        resumed.retain(|topic, (_, to)| load.index_of(to).is_some() && includes(topic));
        for (topic, (from, _)) in resumed.clone() {
            // If the backlog cannot be read, the migration says why it waits.
            let backlog = inventory.awaited_backlog(&topic, &from).await.unwrap_or_default();
            if !backlog.is_empty() {
                let detail =
                    format!("its migration waits for {}, which is not running", loss::listed(&backlog));
                let remedy = format!("start the group, or see `{}`", zmsctl!("migrate status {}", topic));
                resumed.remove(&topic);
                checked.blocked.insert(topic, Check::block(BACKLOG, detail, remedy));
            }
        }
        Ok(Self { load, checked, resumed, resting, unused, copies: None })
    }

    /// Returns the source and the target of each migration, including those that are resumed.
    pub(crate) fn routes(&self) -> BTreeMap<TopicName, (ClusterName, ClusterName)> {
        let Self { load, checked, .. } = self;
        let mut routes = self.resumed.clone();
        for planned in &checked.moves {
            let from = &load.members[load.model.units[planned.unit].cluster].name;
            let route = (from.clone(), load.members[planned.to].name.clone());
            routes.extend(load.units[planned.unit].topics.iter().map(|topic| (topic.clone(), route.clone())));
        }
        routes
    }

    /// Examines the former copies with the checks of `topic retire`.
    pub(crate) async fn plan_retirements(
        &mut self,
        inventory: &Inventory<'_>,
        overrides: Overrides,
        copies_history: bool,
        includes: impl Fn(&TopicName) -> bool,
    ) -> Result<(), CommandError> {
        let routes = &self.routes();
        let mut copies = FormerCopies::default();
        for cluster in self.load.members.iter().map(|member| &member.name) {
            // A former copy can be the target of a move.
            let is_left =
                |topic: &TopicName| includes(topic) && routes.get(topic).is_none_or(|(_, to)| to != cluster);
            let former = self.load.former_copies.iter().filter(|(at, topic)| at == cluster && is_left(topic));
            let former: Vec<_> = former.map(|(_, topic)| topic.clone()).collect();
            let leaving: Vec<_> = routes.iter().filter(|(_, (from, _))| from == cluster).collect();
            if former.is_empty() && leaving.is_empty() {
                continue;
            }
            let check =
                check_auto_creation(&*inventory.cluster(cluster).await?, overrides.auto_creation).await;
            copies.refusal = copies.refusal.or(obstacle(&[check]).cloned());
            let examiner = &Examiner { inventory, cluster, overrides };
            let predicted = stream::iter(leaving).map(|(topic, _)| {
                let fence = self.checked.preflights.get(topic).and_then(|preflight| preflight.fence);
                examiner.prospective(topic, Prospect { fence, copies_history })
            });
            let predicted: Vec<_> = predicted.buffered(CONCURRENCY).collect().await;
            for mut retirement in examiner.former(&former).await?.into_iter().chain(predicted) {
                for check in &mut retirement.checks {
                    // Nobody would read the warning that a plain group still starts there.
                    if check.name == hand_over::CHECK && check.status == CheckStatus::Warn {
                        check.status = CheckStatus::Block;
                    }
                }
                let list = if obstacle(&retirement.checks).is_some() {
                    &mut copies.kept
                } else {
                    &mut copies.to_retire
                };
                list.push(retirement);
            }
        }
        copies
            .to_retire
            .sort_by(|one, other| (&one.cluster, &one.topic).cmp(&(&other.cluster, &other.topic)));
        self.copies = Some(copies);
        Ok(())
    }
}

/// Returns the copies to retire before the migrations, and those to retire afterwards. Another migration
/// replaces the record that proves a history copy, so the older copies of a topic that moves go first.
pub(crate) fn split_retirements(
    copies: Vec<Retirement>,
    routes: &BTreeMap<TopicName, (ClusterName, ClusterName)>,
) -> (Vec<Retirement>, Vec<Retirement>) {
    copies.into_iter().partition(|it| routes.get(&it.topic).is_some_and(|(from, _)| *from != it.cluster))
}

/// Returns `false` if the rebalance was interrupted, or if the topic's migration has failed or is unverified.
pub(crate) fn may_retire_after(topic: &TopicName, ended: &DrainProgress) -> bool {
    ended.topics.iter().all(|it| match &it.state {
        TopicState::Waiting | TopicState::Moving(_) => false,
        TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Moved(_)) => true,
        TopicState::Ended(_) | TopicState::Failed(_) => it.topic != *topic,
    })
}

/// Returns whether a result keeps a topic in place. No operator reads the warnings of a rebalance.
fn forbids_unattended_move(check: &Check) -> bool {
    let strands_records = [BACKLOG, hand_over::CHECK].contains(&check.name);
    let may_hide_a_client = ["consumers", "internal-topic"].contains(&check.name);
    match check.status {
        CheckStatus::Pass => false,
        CheckStatus::Warn => strands_records,
        CheckStatus::Unknown => strands_records || may_hide_a_client,
        CheckStatus::Block => true,
    }
}
