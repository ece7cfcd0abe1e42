//! Chooses the targets of `zmsctl cluster drain --to-pool`.

use std::collections::BTreeMap;

use zms_core::placement::{Assignment, Obstacle};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{Check, CheckStatus, MigrationOptions, Migrator};

use crate::{
    context::Context,
    error::CommandError,
    ops::placement::{LoadRow, PoolLoad, moves::CheckedMoves},
};

const NAME: &str = "placement";

/// The topics of a cluster, spread over a pool.
pub(crate) struct Spread {
    /// Includes the migrations that have started, and those that have ended and are only verified again.
    pub(crate) targets: BTreeMap<TopicName, ClusterName>,
    /// The topics that no cluster takes, with the reason.
    pub(crate) unplaced: BTreeMap<TopicName, Check>,
    /// The loads of the pool before and after the drain.
    pub(crate) loads: [Vec<LoadRow>; 2],
}

impl Spread {
    pub(crate) async fn plan(
        context: &Context,
        migrator: &Migrator,
        (from, pool): (&ClusterName, &str),
        options_for: impl Fn(&ClusterName) -> MigrationOptions,
    ) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        let mut load = PoolLoad::read(context, &admin, pool, Some(from)).await?;
        let source = load.index_of(from).unwrap_or_default();
        if let Some(problem) = load.members[source].problem() {
            return Err(problem.clone().into());
        }
        load.model.clusters[source].is_open = false;
        let checked = CheckedMoves::plan(
            &mut load,
            migrator,
            options_for,
            |check| check.status == CheckStatus::Block,
            |assignment| assignment.drain(source),
        )
        .await?;
        let after = checked.assignment(&load);
        let loads = [load.rows(), load.rows_after(&after, |_| 0)];
        let CheckedMoves { mut targets, mut blocked, .. } = checked;
        let running = load.running.iter().filter(|(_, (source, _))| source == from);
        targets.extend(running.map(|(topic, (_, to))| (topic.clone(), to.clone())));
        for (_, topic) in load.former_copies.iter().filter(|(cluster, _)| cluster == from) {
            targets.insert(topic.clone(), admin.topic(topic).await?.cluster);
        }
        let mut unplaced = BTreeMap::new();
        for index in (0..load.units.len()).filter(|index| load.model.units[*index].cluster == source) {
            for topic in load.units[index].topics.iter().filter(|topic| !targets.contains_key(*topic)) {
                let reason = blocked.remove(topic).unwrap_or_else(|| no_target(&load, &after, index));
                unplaced.insert(topic.clone(), reason);
            }
        }
        Ok(Self { targets, unplaced, loads })
    }
}

/// Explains why a unit stays although none of its own checks blocks.
fn no_target(load: &PoolLoad, after: &Assignment<'_>, index: usize) -> Check {
    let unit = &load.model.units[index];
    if unit.is_pinned {
        let detail = "it is being migrated, or a topic that must move with it cannot migrate";
        return Check::block(NAME, detail, "resolve that, and run the command again");
    }
    let reason = |cluster: usize| match after.load_with(unit, cluster).err()? {
        _ if cluster == unit.cluster => None,
        Obstacle::Closed => Some(format!("{} is down in part or in whole", load.members[cluster].name)),
        Obstacle::Excluded => Some(format!(
            "{} is its standby, or does not suit a topic that must stay beside it",
            load.members[cluster].name
        )),
        obstacle => Some(format!("{} {obstacle}", load.members[cluster].name)),
    };
    let reasons: Vec<_> = (0..load.members.len()).filter_map(reason).collect();
    let detail = format!("no other cluster of pool {} can take it: {}", load.name, reasons.join("; "));
    Check::block(NAME, detail, "add a cluster to the pool, raise a limit, or migrate the topic with --to")
}
