//! The plan of a rebalance, as text and as JSON.

use std::{collections::BTreeMap, fmt::Write as _};

use serde_json::{Value, json};
use zms_sdk::{ClusterName, TopicName};

use crate::{
    ops::{
        migration::checklist::{Checklist, remedy},
        placement::{LoadRow, PoolLoad, moves::CheckedMoves},
    },
    output::{placement::loads, view::table},
    text::{first_few, plural, sanitize},
};

const MOVES: &[&str] = &["topics", "from", "to", "replicas", "peakRate", "resumed"];

pub(super) struct Proposal {
    /// The source and the target of each migration, including those that are resumed.
    pub(super) routes: BTreeMap<TopicName, (ClusterName, ClusterName)>,
    /// The copies to delete afterwards.
    pub(super) retirements: BTreeMap<ClusterName, Vec<TopicName>>,
    /// Why the outcome needs the operator's attention, if it does.
    pub(super) shortfall: Option<String>,
    pub(super) text: String,
    pub(super) value: Value,
}

impl Proposal {
    /// `resting` are the topics that stay because they have migrated recently.
    pub(crate) fn new(
        load: &PoolLoad,
        checked: &CheckedMoves,
        resting: &[TopicName],
        includes: impl Fn(&TopicName) -> bool,
    ) -> Self {
        let mut routes = load.running.clone();
        routes.retain(|topic, (_, to)| load.index_of(to).is_some() && includes(topic));
        let resumed = |(topic, (from, to)): (&TopicName, &(ClusterName, ClusterName))| json!({ "topics": [topic.as_str()], "from": from.as_str(), "to": to.as_str(), "resumed": true });
        let mut moves: Vec<_> = routes.iter().map(resumed).collect();
        for planned in &checked.moves {
            let (unit, topics) = (&load.model.units[planned.unit], &load.units[planned.unit].topics);
            let (from, to) = (&load.members[unit.cluster].name, &load.members[planned.to].name);
            routes.extend(topics.iter().map(|topic| (topic.clone(), (from.clone(), to.clone()))));
            moves.push(json!({
                "topics": names(topics),
                "from": from.as_str(),
                "to": to.as_str(),
                "replicas": unit.usage.replicas,
                "peakRate": unit.usage.peak_rate().round(),
                "resumed": false,
            }));
        }
        let after = checked.assignment(load);
        let [before, migrated, retired] =
            [load.rows(), load.rows_after(&after, |_| 0), load.rows_after(&after, |_| u64::MAX)];
        let mut text = format!("Before:\n{}", loads(&before));
        if !moves.is_empty() {
            let _ = write!(text, "Moves:\n{}After the moves:\n{}", table(MOVES, &moves), loads(&migrated));
        }
        if retired != migrated {
            let _ = write!(text, "After the former copies are retired (--retire):\n{}", loads(&retired));
        }
        text += &Checklist::shared_warnings(&checked.preflights);
        for (topic, check) in &checked.blocked {
            let remedy = remedy(check).unwrap_or_default();
            let _ = writeln!(text, "{}", sanitize(&format!("{topic} stays: {}; do: {remedy}", check.detail)));
        }
        let verdict = match (after.is_uneven(), resting) {
            (false, _) if retired != migrated => "is level once the former copies are retired".to_owned(),
            (false, _) => "is level".to_owned(),
            (true, []) => "stays uneven".to_owned(),
            (true, _) => format!(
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
            "toRetire": {},
        });
        let shortfall = if after.is_uneven() && !checked.blocked.is_empty() {
            Some(format!("pool {} stays uneven, because checks block some moves", load.name))
        } else {
            above_limit(&retired)
        };
        Self { routes, retirements: BTreeMap::new(), shortfall, text, value }
    }

    /// Adds the copies that the moves leave behind, and those that earlier migrations have left.
    pub(super) fn add_retirements(&mut self, load: &PoolLoad, includes: impl Fn(&TopicName) -> bool) {
        let mut copies = load.former_copies.clone();
        // A former copy can be the target of a move.
        copies.retain(|(cluster, topic)| self.routes.get(topic).is_none_or(|(_, to)| to != cluster));
        copies.extend(self.routes.iter().map(|(topic, (from, _))| (from.clone(), topic.clone())));
        for (cluster, topic) in copies.into_iter().filter(|(_, topic)| includes(topic)) {
            self.retirements.entry(cluster).or_default().push(topic);
        }
        for (cluster, topics) in &self.retirements {
            let names = names(topics);
            let _ = writeln!(
                self.text,
                "To be deleted on {cluster}, with their retained records: {}",
                names.join(", ")
            );
            self.value["toRetire"][cluster.as_str()] = names.into();
        }
    }
}

fn above_limit(rows: &[LoadRow]) -> Option<String> {
    let row = rows.iter().find(|row| row.load.is_some_and(|load| load > 100.0))?;
    Some(format!("cluster {} stays above its limit", row.cluster))
}

fn names(topics: &[TopicName]) -> Vec<&str> {
    topics.iter().map(TopicName::as_str).collect()
}
