//! Formats the results of the preflight checks.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::{Value, json};
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{Cause, Check, CheckStatus, PlannedGroup, Preflight, Remedy, Risk};

use super::{
    digest::group_lines,
    messages,
    remedy::{self, override_flag},
};
use crate::{
    text::{details::is_verbose, first_few, sanitize},
    wrap,
};

/// The indentation of every line of a result but its first.
const CONTINUATION: &str = "          ";

/// More groups than this would push the findings off the screen, so like rows are folded.
const MAX_GROUP_ROWS: usize = 12;

/// The results of one migration's checks, with remedies for the command line.
#[derive(Clone)]
pub(crate) struct Checklist(pub(crate) Vec<Check>);

impl Checklist {
    pub(crate) fn new(topic: &TopicName, preflight: &Preflight) -> Self {
        let mut checks = preflight.checks.clone();
        // The coordinator's refusals get the same commands as in the output of a running migration.
        for check in &mut checks {
            if let Cause::Refusal(refusal) = &check.cause {
                check.remedy = messages::remedy(topic, refusal).map(Remedy::from).or(check.remedy.take());
            }
        }
        Self(checks)
    }

    pub(crate) fn value(&self) -> Value {
        let value = |check: &Check| {
            json!({
                "name": check.name,
                "status": check.status.to_string(),
                "detail": check.detail,
                "remedy": check.remedy.as_ref().map(remedy::text),
                "overrideFlag": check.risk.and_then(override_flag),
                "limit": check.limit,
            })
        };
        self.0.iter().map(value).collect()
    }

    /// Each result and its remedy, wrapped to the terminal.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.with_each_outage_once().iter().flat_map(|check| lines_of(check, &check.detail)).collect()
    }

    /// Replaces the checks that one cluster's silence has affected with the most severe of them.
    pub(crate) fn with_each_outage_once(&self) -> Vec<Check> {
        let mut checks: Vec<Check> = Vec::new();
        let mut places = BTreeMap::new();
        for check in &self.0 {
            let cluster = match &check.cause {
                Cause::Outage(cluster) if !is_verbose() => cluster,
                _ => {
                    checks.push(check.clone());
                    continue;
                }
            };
            let (place, shown) = places.entry(cluster).or_insert((checks.len(), check));
            let Some(first) = checks.get_mut(*place) else {
                checks.push(check.clone());
                continue;
            };
            if check.status > first.status {
                first.clone_from(check);
                *shown = check;
            }
            first.detail = format!("{}; --verbose lists the checks that this affects", shown.detail);
        }
        checks
    }

    /// The verdict on `subject`, a row for each group, and the results that need attention.
    pub(crate) fn text_for(mut self, subject: &str, groups: &[PlannedGroup]) -> String {
        if !is_verbose() {
            self.fold_into(groups);
        }
        let mut parts = vec![wrap::hanging("", &self.summary_for(subject)), group_table(groups)];
        parts.push(self.needing_attention().lines().join("\n"));
        parts.retain(|part| !part.is_empty());
        parts.join("\n\n")
    }

    /// The summary and the results that did not pass, for one of many topics.
    pub(crate) fn brief(self, topic: &TopicName) -> String {
        let heading = format!("{topic}: {}", self.summary());
        [vec![heading], self.needing_attention().lines()].concat().join("\n")
    }

    /// Removes the results that a group's row states. The restarts of all groups are one decision.
    pub(super) fn fold_into(&mut self, groups: &[PlannedGroup]) {
        let mut restarted = Vec::new();
        self.0.retain(|check| {
            let row = groups.iter().find(|row| row.stands_for.as_ref() == Some(&check.cause));
            restarted.extend(row.filter(|_| check.status == CheckStatus::Block).map(|row| row.name.as_str()));
            let is_plain = |name: &str| groups.iter().any(|row| row.client == "plain" && row.name == name);
            let repeats_row =
                matches!(&check.cause, Cause::Backlog(group) | Cause::NoOffsets(group) if is_plain(group));
            row.is_none() && !repeats_row
        });
        if !restarted.is_empty() {
            let detail = format!("running groups would wait for a restart: {}", first_few(&restarted));
            let check = Check::block("consumers", detail, "stop them").because(Cause::RunningPlainGroups);
            self.0.push(check.unless_accepted(Risk::ConsumerRestarts));
        }
    }

    fn needing_attention(mut self) -> Self {
        self.0.retain(|check| check.status != CheckStatus::Pass || is_verbose());
        self.0.sort_by_key(|check| Reverse(check.status));
        self
    }

    /// Counts the verdicts, and states their consequence.
    pub(crate) fn summary(&self) -> String {
        self.summary_for("the migration")
    }

    fn summary_for(&self, subject: &str) -> String {
        let shown = self.with_each_outage_once();
        let [pass, warn, unknown, block] =
            [CheckStatus::Pass, CheckStatus::Warn, CheckStatus::Unknown, CheckStatus::Block]
                .map(|status| shown.iter().filter(|check| check.status == status).count());
        let verdict = match (block, unknown, warn) {
            (1.., _, _) => "cannot start",
            (0, 1.., _) => "can start, but the unknown risks have not been ruled out",
            (0, 0, 1..) => "can start, with warnings",
            (0, 0, 0) => "can start",
        };
        format!("{pass} pass, {warn} warn, {unknown} unknown, {block} block: {subject} {verdict}.")
    }
}

/// Returns a result with `detail` in place of its own, and its remedy, wrapped to the terminal.
pub(super) fn lines_of(check: &Check, detail: &str) -> Vec<String> {
    let accepted = check.risk.and_then(override_flag).filter(|_| check.status == CheckStatus::Warn);
    let accepted = accepted.map_or_default(|flag| format!(" (accepted with {flag})"));
    let finding =
        wrap::hanging(&format!("  {:7} ", check.status), &format!("{}: {detail}{accepted}", check.name));
    let remedy =
        remedy::with_override(check).map(|remedy| wrap::hanging(&format!("{CONTINUATION}do: "), &remedy));
    [finding].into_iter().chain(remedy).collect()
}

fn group_table(groups: &[PlannedGroup]) -> String {
    if groups.len() > MAX_GROUP_ROWS && !is_verbose() {
        return group_lines(groups).join("\n");
    }
    let Some(width) = groups.iter().map(|it| it.name.chars().count().max("GROUP".len())).max() else {
        return String::new();
    };
    let row = |[name, client, state, unread, next]: [&str; 5]| {
        wrap::hanging(&format!("  {:width$}  {client:10}  {state:7}  {unread:>6}  ", sanitize(name)), next)
    };
    let mut rows = vec![row(["GROUP", "CLIENT", "STATE", "UNREAD", "AFTER THE CUTOVER"])];
    for PlannedGroup { name, client, running, unread, next, .. } in groups {
        let state = running.map_or("unknown", |is_running| if is_running { "running" } else { "stopped" });
        rows.push(row([
            name,
            client,
            state,
            &unread.map_or_else(|| "-".to_owned(), |it| it.to_string()),
            next,
        ]));
    }
    rows.join("\n")
}

/// States once what no check can see.
pub(crate) fn limits(checks: &[Check]) -> Option<String> {
    let limits: BTreeSet<_> = checks.iter().filter_map(|check| check.limit).collect();
    let list = Vec::from_iter(limits).join("; ");
    (!list.is_empty()).then(|| wrap::hanging("", &format!("Brokers do not show: {list}.")))
}
