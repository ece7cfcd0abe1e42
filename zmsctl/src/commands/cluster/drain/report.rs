//! The final report of a drain, and what stays on its cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::{
    admin::AdminError,
    migration::{DrainProgress, Inventory, MigrationOutcome, Mode, Preflight, TopicState},
};

use super::Drain;
use crate::{
    error::CommandError,
    foreground::{
        drain_monitor::{RESULTS, row, was_interrupted},
        fence,
    },
    ops::{
        inventory::{self, remainder::import_command},
        migration::{
            checklist::Checklist,
            digest::Digest,
            drain_job::DrainJob,
            drain_result::{TopicCounts, remainder_failure},
            likeness::Likeness,
        },
    },
    output::{
        view::{View, table},
        warnings,
    },
    text::{
        details::is_verbose,
        fold::{LINE_OF_NAMES, by_key, names_within},
        plural, topics_in_place,
    },
    wrap,
};

/// The topics and groups that a drain does not cover.
pub(super) struct Leftovers {
    /// `None` if the cluster was not asked.
    pub(super) inventory: Option<Inventory>,
    pub(super) lines: Vec<String>,
}

impl Drain<'_> {
    /// Forced mode does not query the source.
    pub(super) async fn leftovers(&self) -> Result<Leftovers, CommandError> {
        if self.choices.flags.mode() == Mode::Forced {
            return Ok(self.unchecked());
        }
        let from = self.from;
        let facts = inventory::Inventory::new(self.context).await?;
        let (inventory, remainder) = tokio::join!(facts.migrator.inventory(from), facts.remainder(from));
        let inventory = inventory?;
        let topics: Vec<_> = inventory.unregistered_topics.iter().map(String::as_str).collect();
        let mut lines = match &remainder {
            Ok(remainder) => remainder.describe(from),
            Err(_) if !inventory.responded => Vec::new(),
            Err(problem) => vec![format!("the records that stay on {from} are unknown: {problem}")],
        };
        let is_listed =
            |name: &&str| remainder.iter().flat_map(|it| &it.unregistered).any(|it| it.name == *name);
        let groups: Vec<_> = inventory.unregistered_groups.iter().map(String::as_str).collect();
        let other_topics: Vec<_> = topics.iter().copied().filter(|name| !is_listed(name)).collect();
        for (kind, names) in
            [(if remainder.is_ok() { "empty topic" } else { "topic" }, other_topics), ("group", groups)]
        {
            if !names.is_empty() {
                let count = plural(names.len(), kind);
                let names = names_within(names, LINE_OF_NAMES / 2);
                lines.push(format!("not in the registry, and left on {from}: {count}: {names}"));
            }
        }
        let readers: BTreeSet<_> = inventory.stranded_groups.values().flatten().map(String::as_str).collect();
        if !readers.is_empty() {
            lines.push(format!(
                "groups that still consume on {from}: {}",
                names_within(readers, LINE_OF_NAMES)
            ));
        }
        let mut lines: Vec<_> = lines.iter().map(|line| wrap::hanging("  ", line)).collect();
        if !topics.is_empty() && !self.choices.accept_unregistered_topics {
            let remedy = format!(
                "leave those topics with --accept-unregistered-topics, or stop the services that keep their state \
                 in them, and register them: {}",
                import_command(from, topics)
            );
            lines.push(wrap::hanging("  do: ", &remedy));
        }
        lines.extend(Checklist(inventory.unknown.clone()).lines());
        Ok(Leftovers { inventory: Some(inventory), lines })
    }

    fn unchecked(&self) -> Leftovers {
        let line = format!("{} was not checked for unregistered topics and groups", self.from);
        Leftovers { inventory: None, lines: vec![line] }
    }

    /// `earlier` topics of the drain had migrated before this command.
    pub(super) async fn report(
        &self,
        ended: &DrainProgress,
        preflights: &BTreeMap<TopicName, Preflight>,
        earlier: &[String],
    ) -> Result<View, CommandError> {
        let Self { context, from, .. } = *self;
        let counts = TopicCounts::of(ended);
        let is_complete = counts.moved == counts.all;
        if is_complete {
            DrainJob::delete(&*context.registry().await?, from).await.map_err(AdminError::from)?;
        }
        let left = if was_interrupted(ended) { self.unchecked() } else { self.leftovers().await? };
        if left.inventory.is_some() {
            Box::pin(warnings::warn_of_messages_left(context, from)).await;
        }
        let moved = counts.moved + counts.unverified;
        // A topic that fails its verification again is listed, although it had migrated before.
        let earlier =
            earlier.iter().filter(|name| ended.topics.iter().all(|it| it.topic.as_str() != *name)).count()
                as u64;
        let message =
            topics_in_place(moved + earlier, counts.all + earlier, &format!("on {}", self.destination()));
        let value = json!({
            "from": from.as_str(),
            "to": self.choices.to.as_ref().map(zms_sdk_client::ClusterName::as_str),
            "toPool": self.choices.to_pool,
            "moved": moved,
            "unverified": counts.unverified,
            "topics": ended.topics,
            "unregistered": left.inventory.as_ref().map(unregistered),
        });
        let inventory = left.inventory.as_ref().filter(|_| !self.choices.accept_unregistered_topics);
        let failure = counts.failure(&message).or_else(|| remainder_failure(from, inventory?, &message));
        let mut view = View::Report { value, text: results(ended, preflights), failure };
        view = fence::add_to_drain_report(context, ended, view).await;
        if let View::Report { text, .. } = &mut view {
            let next = format!("To continue: {}", zmsctl!("cluster drain {}", from));
            let lines = left.lines.into_iter().chain([message]).chain((!is_complete).then_some(next));
            text.extend(lines.map(|line| line + "\n"));
        }
        Ok(view)
    }
}

/// States the warnings and the failures once each. With `--verbose`, every topic has a row.
fn results(ended: &DrainProgress, preflights: &BTreeMap<TopicName, Preflight>) -> String {
    let rows: Vec<_> = ended.topics.iter().map(row).collect();
    if is_verbose() {
        return table(RESULTS, &rows);
    }
    let mut digest = Digest::new(preflights);
    super::plan::advise_copy_by_topic(&mut digest);
    let mut lines = [digest.warnings(), digest.decisions()].concat();
    let is_blocked =
        |topic: &str| preflights.iter().any(|(name, it)| name.as_str() == topic && !it.can_begin());
    let cells =
        rows.iter().map(|row| ["topic", "state", "detail"].map(|key| row[key].as_str().unwrap_or_default()));
    let others = cells
        .zip(&ended.topics)
        .filter(|([topic, ..], drained)| !has_migrated(&drained.state) && !is_blocked(topic));
    for alike in by_key(others, |([_, state, _], drained)| (*state, likeness(&drained.state))) {
        let names = names_within(alike.iter().map(|([topic, ..], _)| *topic), LINE_OF_NAMES);
        let ([_, state, detail], _) = alike[0];
        let separator = if detail.is_empty() { "" } else { ": " };
        lines.push(wrap::hanging(&format!("  {state}: "), &format!("{names}{separator}{detail}")));
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

fn has_migrated(state: &TopicState) -> bool {
    matches!(state, TopicState::Ended(report) if matches!(report.ending, MigrationOutcome::Moved(_)))
}

fn likeness(state: &TopicState) -> Option<Likeness> {
    match state {
        TopicState::Waiting => None,
        TopicState::Moving(progress) => Some(Likeness::Text(progress.phase.to_string())),
        TopicState::Ended(report) => match &report.ending {
            MigrationOutcome::Aborted(conflict) => Some(Likeness::Text(conflict.clone().unwrap_or_default())),
            _ => None,
        },
        TopicState::Failed(error) => Some(Likeness::of_error(error)),
    }
}

pub(super) fn unregistered(inventory: &Inventory) -> Value {
    json!({
        "topics": inventory.unregistered_topics,
        "groups": inventory.unregistered_groups,
        "strandedGroups": inventory.stranded_groups.iter().map(|(topic, groups)| (topic.as_str(), groups.clone())).collect::<Value>(),
        "unknown": Checklist(inventory.unknown.clone()).value(),
    })
}
