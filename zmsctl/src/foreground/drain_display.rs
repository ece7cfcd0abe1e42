//! Displays the progress of a cluster drain.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::ProgressBar;
use serde_json::json;
use zms_core::consumer::retry_topic;
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::migration::{DrainProgress, Phase, TopicDrain, TopicState, Warning};

use super::{
    display::{self, TICK},
    drain_monitor::Style,
    report,
};
use crate::{
    context::Output,
    ops::migration::{
        drain_result::{TopicCounts, copy_of},
        likeness::Likeness,
        progress::{self, Wait},
        remedy,
    },
    output::print::note,
    text::{details::is_verbose, escape, sanitize},
    wrap,
};

const WAITING: &str = "  waiting: ";
/// A wait that ends sooner needs no attention.
const NOTABLE_WAIT: Duration = Duration::from_secs(8);
/// The least time between two lines with the counts.
const COUNTS_INTERVAL: Duration = Duration::from_secs(10);

/// Writes progress to stderr.
pub(super) enum DrainDisplay {
    /// On a terminal, one bar with the counts and what the migrations wait for.
    Bar { bar: ProgressBar, earlier: u64, waits: Waits },
    /// The same as lines, for the drain of a cluster.
    Summary { earlier: u64, waits: Waits, printed: Option<(Instant, String)> },
    /// A line for each change of each topic.
    Lines { output: Output, printed: BTreeMap<TopicName, String> },
}

/// Since when each topic has waited for each cause.
#[derive(Default)]
pub(super) struct Waits {
    since: HashMap<(TopicName, Likeness), Instant>,
    printed: HashSet<Likeness>,
    failed: HashSet<TopicName>,
}

impl Waits {
    /// Describes each kind of failure once, because the report may be hours away.
    fn new_failures(&mut self, progress: &DrainProgress) -> Vec<String> {
        let mut lines = Vec::new();
        for TopicDrain { topic, state } in &progress.topics {
            if let TopicState::Failed(error) = state
                && self.failed.insert(topic.clone())
                && self.printed.insert(Likeness::of_error(error))
            {
                lines.push(wrap::hanging(
                    "  failed: ",
                    &sanitize(&format!("{topic}: {}", remedy::in_error(error))),
                ));
            }
        }
        lines
    }

    /// Returns the blockers that have lasted, each with its topic.
    fn notable<'a>(&mut self, progress: &'a DrainProgress) -> Vec<(&'a str, Wait)> {
        let mut before = std::mem::take(&mut self.since);
        let mut notable = Vec::new();
        for drained in &progress.topics {
            let TopicState::Moving(migration) = &drained.state else { continue };
            for wait in progress::own_waits(migration) {
                let key = (drained.topic.clone(), wait.cause.clone());
                let since = before.remove(&key).unwrap_or_else(Instant::now);
                if self.since.entry(key).or_insert(since).elapsed() >= NOTABLE_WAIT {
                    notable.push((drained.topic.as_str(), wait));
                }
            }
        }
        notable
    }
}

impl DrainDisplay {
    pub(crate) fn new(output: Output, style: Style) -> Self {
        let earlier = if let Style::Cluster { earlier } = style { Some(earlier) } else { None };
        if output == Output::Table && io::stderr().is_terminal() {
            let bar =
                ProgressBar::new(0).with_style(display::style("{spinner} {bar:20} {prefix}  {elapsed}{msg}"));
            bar.enable_steady_tick(TICK);
            return Self::Bar { bar, earlier: earlier.unwrap_or(0), waits: Waits::default() };
        }
        match earlier.filter(|_| !is_verbose()) {
            Some(earlier) => Self::Summary { earlier, waits: Waits::default(), printed: None },
            None => Self::Lines { output, printed: BTreeMap::new() },
        }
    }

    pub(crate) fn shows_waits(&self) -> bool {
        !matches!(self, Self::Lines { .. })
    }

    pub(crate) fn show(&mut self, progress: &DrainProgress) {
        if let Self::Bar { waits, .. } | Self::Summary { waits, .. } = self {
            for failure in waits.new_failures(progress) {
                self.print(&failure);
            }
        }
        match self {
            Self::Bar { bar, earlier, waits } => {
                let counts = TopicCounts::of(progress).after(*earlier);
                bar.set_length(counts.all);
                bar.set_position(counts.moved + counts.unverified + counts.failed);
                bar.set_prefix(counts.text());
                let waits = progress::first_waits(&waits.notable(progress));
                let lines: Vec<_> =
                    waits.iter().map(|wait| format!("\n{}", wrap::hanging(WAITING, wait))).collect();
                bar.set_message(escape(&lines.concat()));
            }
            Self::Summary { earlier, waits, printed } => {
                let counts = TopicCounts::of(progress).after(*earlier).text();
                if printed
                    .as_ref()
                    .is_none_or(|(at, last)| *last != counts && at.elapsed() >= COUNTS_INTERVAL)
                {
                    note(&counts);
                    *printed = Some((Instant::now(), counts));
                }
                for wait in progress::waits(&waits.notable(progress)) {
                    if waits.printed.insert(wait.cause) {
                        note(&wrap::hanging(WAITING, &wait.text));
                    }
                }
            }
            Self::Lines { output, printed } => {
                for line in changes(*output, printed, progress) {
                    note(&line);
                }
            }
        }
    }

    /// Prints a line that stays above the progress bars.
    pub(crate) fn print(&self, text: &str) {
        match self {
            Self::Bar { bar, .. } => bar.suspend(|| note(text)),
            Self::Summary { .. } | Self::Lines { .. } => note(text),
        }
    }
}

impl Drop for DrainDisplay {
    fn drop(&mut self) {
        if let Self::Bar { bar, .. } = self {
            bar.finish_and_clear();
        }
    }
}

/// Returns one line for each way in which a topic's copy differs from its source, and `with_waits` for each
/// stopped group that a migration waits for.
pub(crate) fn warnings(progress: &DrainProgress, output: Output, with_waits: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in &progress.topics {
        let TopicState::Moving(progress) = &topic.state else { continue };
        let deviations = progress.warnings.iter().filter_map(|warning| match warning {
            Warning::CopyDeviates { reason } => Some(reason.to_string()),
            _ => None,
        });
        let stopped =
            progress.waits_for.iter().filter_map(|blocker| progress::stopped_group(progress, blocker));
        let waits = stopped.map(|(group, remedy)| match retry_owner(&topic.topic, &group) {
            Some(owner) => format!("group {owner} has waiting retries{remedy}"),
            None => format!("group {group} has unread records{remedy}"),
        });
        for reason in deviations.chain(waits.filter(|_| with_waits)) {
            lines.push(match output {
                Output::Table => format!("{}: {reason}", topic.topic),
                Output::Json => json!({ "topic": topic.topic.as_str(), "warning": reason }).to_string(),
            });
        }
    }
    lines
}

/// Returns the group whose retries `reader` reads, if `topic` is a retry topic.
fn retry_owner(topic: &TopicName, reader: &str) -> Option<GroupName> {
    retry_topic::group_of(reader).filter(|_| topic.as_str() == reader)
}

/// Returns a line for each topic whose state is not the one that was last `printed`.
pub(crate) fn changes(
    output: Output,
    printed: &mut BTreeMap<TopicName, String>,
    progress: &DrainProgress,
) -> Vec<String> {
    let mut lines = Vec::new();
    for topic in &progress.topics {
        let state = match &topic.state {
            TopicState::Waiting => continue,
            // The migration is being checked or verified.
            TopicState::Moving(progress) if progress.phase == Phase::Idle && output == Output::Table => {
                continue;
            }
            TopicState::Moving(progress) => progress.phase.to_string(),
            TopicState::Ended(report) => report::summary(report),
            TopicState::Failed(error) => format!("failed: {}", remedy::in_error(error)),
        };
        // A copy gets one line for each tenth.
        let copy = copy_of(&topic.state);
        let key =
            format!("{state} {:?}", copy.map(|copy| copy.copied.saturating_mul(10).checked_div(copy.total)));
        if printed.get(&topic.topic) == Some(&key) {
            continue;
        }
        let name = topic.topic.as_str();
        lines.push(match (output, copy) {
            (Output::Table, None) if matches!(topic.state, TopicState::Ended(_)) => state,
            (Output::Table, None) => format!("{name}: {state}"),
            (Output::Table, Some(copy)) => {
                format!("{name}: {state}, {}", progress::copied(copy.copied, copy.total))
            }
            (Output::Json, None) => json!({ "topic": name, "state": state }).to_string(),
            (Output::Json, Some(copy)) => json!({ "topic": name, "state": state, "copy": copy }).to_string(),
        });
        printed.insert(topic.topic.clone(), key);
    }
    lines
}
