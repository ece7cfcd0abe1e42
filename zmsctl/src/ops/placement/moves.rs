//! Plans migrations within a pool, and plans again without those that the preflight checks block.

use std::collections::BTreeMap;

use zms_core::placement::{Assignment, Move};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{Check, MigrationOptions, Migrator, Preflight};

use crate::{error::CommandError, ops::placement::PoolLoad};

/// The checks whose result can be different for another target, besides those that are named after the
/// target.
const OF_TARGET: [&str; 6] =
    ["broker-versions", "client-access", "clusters", "engines", "replicas", "rights"];

/// Moves that have passed their checks.
pub(crate) struct CheckedMoves {
    pub(crate) moves: Vec<Move>,
    /// The target of each topic that moves.
    pub(crate) targets: BTreeMap<TopicName, ClusterName>,
    /// The results for those targets.
    pub(crate) preflights: BTreeMap<TopicName, Preflight>,
    /// The last blocking check of each topic that was meant to move, and stays.
    pub(crate) blocked: BTreeMap<TopicName, Check>,
}

impl CheckedMoves {
    /// Calls `decide` until every move that it makes can start. Each move with a check that
    /// `forbids` it is excluded from `load`.
    pub(crate) async fn plan(
        load: &mut PoolLoad,
        migrator: &Migrator,
        options_for: impl Fn(&ClusterName) -> MigrationOptions,
        forbids: impl Fn(&Check) -> bool,
        decide: impl Fn(&mut Assignment<'_>),
    ) -> Result<Self, CommandError> {
        let (mut checked, mut blocked) = (BTreeMap::new(), BTreeMap::new());
        loop {
            let mut assignment = Assignment::new(&load.model);
            decide(&mut assignment);
            let moves = assignment.moves();
            let targets = targets_of(load, &moves);
            let mut unchecked = targets.clone();
            unchecked.retain(|topic, to| !checked.contains_key(&(topic.clone(), to.clone())));
            if let Some(any) = unchecked.values().next() {
                let options = options_for(any);
                for (plan, preflight) in migrator.preflight_each(unchecked.clone(), &options).await? {
                    checked.insert((plan.topic.clone(), unchecked[&plan.topic].clone()), preflight);
                }
            }
            let mut is_final = true;
            for Move { unit, to } in &moves {
                for topic in &load.units[*unit].topics {
                    let checks = checked.get(&(topic.clone(), load.members[*to].name.clone()));
                    for check in checks.iter().flat_map(|it: &&Preflight| &it.checks).filter(|it| forbids(it))
                    {
                        let unit = &mut load.model.units[*unit];
                        unit.excluded.push(*to);
                        unit.is_pinned |= !depends_on_target(check);
                        blocked.insert(topic.clone(), check.clone());
                        is_final = false;
                    }
                }
            }
            if is_final {
                blocked.retain(|topic, _| !targets.contains_key(topic));
                let chosen = checked.into_iter().filter(|((topic, to), _)| targets.get(topic) == Some(to));
                let preflights = chosen.map(|((topic, _), preflight)| (topic, preflight)).collect();
                return Ok(Self { moves, targets, preflights, blocked });
            }
        }
    }

    /// Returns the pool after the moves.
    pub(crate) fn assignment<'a>(&self, load: &'a PoolLoad) -> Assignment<'a> {
        let mut assignment = Assignment::new(&load.model);
        for Move { unit, to } in &self.moves {
            assignment.assign(*unit, *to);
        }
        assignment
    }
}

fn targets_of(load: &PoolLoad, moves: &[Move]) -> BTreeMap<TopicName, ClusterName> {
    let of_move = |it: &Move| {
        let to = &load.members[it.to].name;
        load.units[it.unit].topics.iter().map(move |topic| (topic.clone(), to.clone()))
    };
    moves.iter().flat_map(of_move).collect()
}

/// A linked topic is blocked by another one, whose own check decides.
fn depends_on_target(check: &Check) -> bool {
    check.name.starts_with("target-") || check.name == "linked-topics" || OF_TARGET.contains(&check.name)
}
