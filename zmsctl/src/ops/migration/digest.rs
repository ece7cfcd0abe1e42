//! States each finding of many topics' checks once, and their groups in a few rows.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{Cause, Check, CheckStatus, PlannedGroup, Preflight, Remedy};

use super::{
    checklist::{Checklist, lines_of},
    likeness::Likeness,
};
use crate::{
    text::{
        fold::{LINE_OF_NAMES, by_key, names_within},
        plural,
    },
    wrap,
};

/// The owners of these groups must be told, so their list gets more room than others.
const LINES_OF_RESTARTS: usize = 4;

/// The results of many topics' checks.
pub(crate) struct Digest {
    /// The blocks come first.
    pub(crate) findings: Vec<Finding>,
    /// The topics that only wait for a linked topic.
    held: BTreeSet<TopicName>,
    groups: Vec<PlannedGroup>,
}

/// The same result in one or more topics.
pub(crate) struct Finding {
    /// The result of the first topic.
    pub(crate) check: Check,
    pub(crate) topics: Vec<TopicName>,
}

impl Digest {
    pub(crate) fn new<'a>(preflights: impl IntoIterator<Item = (&'a TopicName, &'a Preflight)>) -> Self {
        let preflights: Vec<_> = preflights.into_iter().collect();
        let groups: Vec<_> = preflights.iter().flat_map(|(_, preflight)| &preflight.groups).collect();
        let mut held = BTreeSet::new();
        let mut results = Vec::new();
        for &(topic, preflight) in &preflights {
            let mut checklist = Checklist::new(topic, preflight);
            checklist.fold_into(&preflight.groups);
            for check in checklist.with_each_outage_once() {
                if matches!(check.remedy, Some(Remedy::ResolveBlocksOf(_))) {
                    held.insert(topic.clone());
                } else if check.status != CheckStatus::Pass {
                    results.push((topic, check));
                }
            }
        }
        let alike = by_key(results, |(_, check)| Likeness::of_check(check));
        let mut findings: Vec<_> = alike.into_iter().map(Finding::of).collect();
        findings.sort_by_key(|finding| Reverse(finding.check.status));
        Self { findings, held, groups: across_topics(groups) }
    }

    pub(crate) fn blocks(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.check.status == CheckStatus::Block)
    }

    /// Describes the blocks, and names the topics that only wait for them.
    pub(crate) fn decisions(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.blocks().flat_map(|finding| self.lines(finding)).collect();
        if !self.held.is_empty() {
            let topics = names_within(self.held.iter().map(TopicName::as_str), LINE_OF_NAMES / 2);
            let count = plural(self.held.len(), "linked topic");
            lines.push(wrap::hanging("  ", &format!("These blocks also hold {count}: {topics}")));
        }
        lines
    }

    /// Describes the results that do not block.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let others = self.findings.iter().filter(|finding| finding.check.status != CheckStatus::Block);
        others.flat_map(|finding| self.lines(finding)).collect()
    }

    pub(crate) fn groups(&self) -> &[PlannedGroup] {
        &self.groups
    }

    fn lines(&self, Finding { check, topics }: &Finding) -> Vec<String> {
        let names = names_within(topics.iter().map(TopicName::as_str), LINE_OF_NAMES / 2);
        let detail = if check.cause == Cause::RunningPlainGroups {
            let running = self.groups.iter().filter(|group| must_restart(group));
            let running = names_within(running.map(|group| group.name.as_str()), LINE_OF_NAMES);
            format!("running groups would wait for a restart: {running}")
        } else if topics.len() == 1 {
            format!("{names}: {}", check.detail)
        } else {
            format!("{names}. For {}: {}", topics[0], check.detail)
        };
        lines_of(check, &detail)
    }
}

impl Finding {
    fn of(mut alike: Vec<(&TopicName, Check)>) -> Self {
        let mut topics: Vec<_> = alike.iter().map(|(topic, _)| (*topic).clone()).collect();
        topics.dedup();
        Self { check: alike.swap_remove(0).1, topics }
    }
}

/// Returns one row for each group. That of the topic with its largest backlog says what happens to it.
fn across_topics(rows: Vec<&PlannedGroup>) -> Vec<PlannedGroup> {
    let mut groups = BTreeMap::<&str, Vec<&PlannedGroup>>::new();
    for row in rows {
        groups.entry(&row.name).or_default().push(row);
    }
    let merged = groups.into_values().filter_map(|rows| {
        let unread = rows.iter().filter_map(|row| row.unread).reduce(u64::saturating_add);
        let decisive = rows.into_iter().max_by_key(|row| (row.running, row.unread))?;
        Some(PlannedGroup { unread, ..decisive.clone() })
    });
    merged.collect()
}

fn must_restart(group: &PlannedGroup) -> bool {
    matches!(group.client, "plain" | "share") && group.running != Some(false)
}

/// Returns two or more lines for each set of groups that the migration treats alike. Those that must restart
/// come first.
pub(crate) fn group_lines(groups: &[PlannedGroup]) -> Vec<String> {
    let mut alike = by_key(groups, |group| (group.client, group.running, group.next.as_str()));
    alike.sort_by_key(|groups| (!must_restart(groups[0]), groups[0].running == Some(false)));
    let mut lines = Vec::new();
    for groups in alike {
        let PlannedGroup { client, running, next, .. } = groups[0];
        let state = running.map_or("", |is_running| if is_running { "running " } else { "stopped " });
        let count = plural(groups.len(), &format!("{state}{client} group"));
        let unread = match groups.iter().filter_map(|group| group.unread).sum::<u64>() {
            0 => String::new(),
            unread => format!(" with {}", plural(unread, "unread record")),
        };
        lines.push(wrap::hanging("  ", &format!("{count}{unread}; each {next}:")));
        let width = LINE_OF_NAMES * if must_restart(groups[0]) { LINES_OF_RESTARTS } else { 1 };
        lines.push(wrap::hanging(
            "      ",
            &names_within(groups.iter().map(|group| group.name.as_str()), width),
        ));
    }
    lines
}
