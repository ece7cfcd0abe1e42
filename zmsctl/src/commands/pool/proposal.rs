//! The plan of a rebalance, as text and as JSON.

use std::{collections::BTreeMap, fmt::Write as _};

use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::CheckStatus;

use crate::{
    ops::{
        migration::{checklist::Checklist, digest::Digest, remedy},
        placement::{
            LoadRow,
            rebalance::{FormerCopies, Rebalance},
        },
        removal::{obstacle, reason, retire::Retirement},
    },
    output::{
        placement::loads,
        removal::{COLUMNS, retirement_row},
        view::table,
    },
    text::{first_few, plural, sanitize},
};

const MOVES: &[&str] = &["topics", "from", "to", "replicas", "peakRate", "resumed"];
/// The preflight check that says which records stay on the source.
const HISTORY: &str = "history";

pub(super) struct Proposal {
    /// Why the outcome needs the operator's attention, if it does.
    pub(super) shortfall: Option<String>,
    pub(super) text: String,
    pub(super) value: Value,
}

impl Proposal {
    pub(super) fn new(plan: &Rebalance) -> Self {
        let Rebalance { load, checked, resting, unused, copies, .. } = plan;
        let moves = moves(plan);
        let after = checked.assignment(load);
        let freed = |cluster: &ClusterName| {
            let Some(copies) = copies else { return u64::MAX };
            let here = copies.to_retire.iter().filter(|it| it.cluster == *cluster);
            here.filter_map(|it| Some(it.copy.as_ref()?.replicas())).sum()
        };
        let [before, migrated, retired] =
            [load.rows(), load.rows_after(&after, |_| 0), load.rows_after(&after, freed)];
        let mut text = format!("Before:\n{}", loads(&before));
        if !moves.is_empty() {
            let _ = write!(text, "Moves:\n{}After the moves:\n{}", table(MOVES, &moves), loads(&migrated));
        }
        if retired != migrated {
            let heading = match copies {
                Some(_) => "After the former copies are retired",
                None => "If --retire finds that nobody needs the former copies",
            };
            let _ = write!(text, "{heading}:\n{}", loads(&retired));
        }
        text += &warnings(plan);
        for (topic, check) in &checked.blocked {
            let remedy = remedy::with_override(check).unwrap_or_default();
            let _ = writeln!(text, "{}", sanitize(&format!("{topic} stays: {}; do: {remedy}", check.detail)));
        }
        if !unused.is_empty() {
            let _ = writeln!(
                text,
                "Left alone, because no client has registered for them: {}; do: once all clients of one follow the \
                 registry, zmsctl topic set NAME --adopt CLUSTER",
                first_few(&names(unused))
            );
        }
        let keeps_copies = copies.as_ref().is_some_and(|copies| !copies.kept.is_empty());
        let verdict = match after.is_uneven() {
            false if retired != migrated || keeps_copies => {
                "is level once the former copies are retired".to_owned()
            }
            false => "is level".to_owned(),
            true if resting.is_empty() => "stays uneven".to_owned(),
            true => format!(
                "stays uneven; migrated in the last day, and left alone: {}",
                first_few(&names(resting))
            ),
        };
        let _ = writeln!(text, "With {}, the pool {verdict}.", plural(moves.len() as u64, "move"));
        let blocked = checked
            .blocked
            .iter()
            .map(|(topic, check)| (topic.as_str(), Checklist(vec![check.clone()]).value()));
        let value = json!({
            "pool": load.name,
            "before": before,
            "moves": moves,
            "afterMoves": migrated,
            "afterRetiring": retired,
            "level": !after.is_uneven(),
            "blocked": blocked.collect::<Value>(),
            "unused": names(unused),
            "toRetire": {},
            "kept": [],
        });
        let shortfall = if after.is_uneven() && !checked.blocked.is_empty() {
            Some(format!("pool {} stays uneven, because checks block some moves", load.name))
        } else if let Some(topic) = checked.blocked.keys().find(|topic| load.running.contains_key(*topic)) {
            Some(format!("the migration of {topic} cannot end"))
        } else {
            above_limit(&retired)
        };
        let mut proposal = Self { shortfall, text, value };
        if let Some(copies) = copies {
            proposal.add_copies(copies);
        }
        proposal
    }

    fn add_copies(&mut self, FormerCopies { to_retire, kept, .. }: &FormerCopies) {
        if !to_retire.is_empty() {
            let rows: Vec<_> = to_retire.iter().map(retirement_row).collect();
            let _ = write!(
                self.text,
                "To be deleted, with their records, which have been handled or copied:\n{}",
                table(COLUMNS, &rows)
            );
        }
        for here in to_retire.chunk_by(|one, other| one.cluster == other.cluster) {
            self.value["toRetire"][here[0].cluster.as_str()] = names(here.iter().map(|it| &it.topic)).into();
        }
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for Retirement { topic, cluster, checks, .. } in kept {
            let Some(check) = obstacle(checks) else { continue };
            by_reason.entry((cluster, reason(check))).or_default().push(topic.as_str());
            if check.status == CheckStatus::Unknown {
                self.shortfall.get_or_insert_with(|| format!("{topic} could not be checked on {cluster}"));
            }
        }
        for ((cluster, reason), topics) in by_reason {
            let verb = if topics.len() == 1 { "is" } else { "are" };
            let line = format!("{} {verb} kept on {cluster}: {reason}", first_few(&topics));
            let _ = writeln!(self.text, "{}", sanitize(&line));
        }
        let row = |it: &Retirement| {
            let mut row = retirement_row(it);
            row["checks"] = Checklist(obstacle(&it.checks).cloned().into_iter().collect()).value();
            row
        };
        self.value["kept"] = kept.iter().map(row).collect();
    }
}

fn moves(Rebalance { load, checked, resumed, .. }: &Rebalance) -> Vec<Value> {
    let resumed = resumed.iter().map(|(topic, (from, to))| {
        json!({ "topics": [topic.as_str()], "from": from.as_str(), "to": to.as_str(), "resumed": true })
    });
    let planned = checked.moves.iter().map(|planned| {
        let unit = &load.model.units[planned.unit];
        json!({
            "topics": names(&load.units[planned.unit].topics),
            "from": load.members[unit.cluster].name.as_str(),
            "to": load.members[planned.to].name.as_str(),
            "replicas": unit.usage.replicas,
            "peakRate": unit.usage.peak_rate().round(),
            "resumed": false,
        })
    });
    resumed.chain(planned).collect()
}

/// Leaves out the warning that records stay on a source which is then deleted.
fn warnings(plan: &Rebalance) -> String {
    let mut preflights = plan.checked.preflights.clone();
    for retirement in plan.copies.iter().flat_map(|copies| &copies.to_retire) {
        if let Some(preflight) = preflights.get_mut(&retirement.topic) {
            preflight.checks.retain(|check| check.name != HISTORY);
        }
    }
    Digest::new(&preflights).warnings().iter().map(|line| format!("{line}\n")).collect::<Vec<_>>().concat()
}

fn above_limit(rows: &[LoadRow]) -> Option<String> {
    let row = rows.iter().find(|row| row.load.is_some_and(|load| load > 100.0))?;
    Some(format!("cluster {} stays above its limit", row.cluster))
}

fn names<'a>(topics: impl IntoIterator<Item = &'a TopicName>) -> Vec<&'a str> {
    topics.into_iter().map(TopicName::as_str).collect()
}
