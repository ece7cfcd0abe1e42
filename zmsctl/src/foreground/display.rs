//! Displays the progress of a migration: bars on a terminal, and lines otherwise.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use serde_json::json;
use zms_sdk_client::GroupName;
use zms_sdk_operator::migration::{Blocker, MigrationProgress, Phase, Warning};

use crate::{
    context::Output,
    ops::migration::progress::{acks, blockers, copied, group, headline, lines, value},
    output::print::note,
    text::escape,
    wrap,
};

/// The minimum interval between progress lines within one phase.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// The seconds between two lines of a countdown.
const COUNTDOWN_STEP: u64 = 10;
/// How often the spinner and the elapsed time are redrawn.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// Writes progress to stderr, because stdout is for the final report.
pub(super) enum ProgressDisplay {
    Bars(Bars),
    Lines(Lines),
}

impl ProgressDisplay {
    pub(crate) fn new(output: Output) -> Self {
        if output == Output::Table && io::stderr().is_terminal() {
            Self::Bars(Bars::new())
        } else {
            Self::Lines(Lines::new(output))
        }
    }

    pub(crate) fn show(&mut self, progress: &MigrationProgress) {
        if progress.phase == Phase::Idle && progress.waits_for.is_empty() && progress.trouble.is_none() {
            // The migration has not started, or has ended and will be reported by the caller.
            return;
        }
        match self {
            Self::Bars(bars) => bars.show(progress),
            Self::Lines(lines) => lines.show(progress),
        }
    }

    /// Prints a warning that does not block the migration. JSON output has it in the progress object.
    pub(crate) fn warn(&self, warning: &Warning) {
        if !matches!(self, Self::Lines(Lines { output: Output::Json, .. })) {
            self.print(&wrap::hanging("  warning: ", &warning.to_string()));
        }
    }

    /// Prints a line that stays above the progress bars.
    pub(crate) fn print(&self, text: &str) {
        match self {
            Self::Bars(bars) => bars.all.suspend(|| note(text)),
            Self::Lines(_) => note(text),
        }
    }
}

/// One bar for the clients, and one for each group's backlog.
pub(super) struct Bars {
    all: MultiProgress,
    head: ProgressBar,
    copy: Option<ProgressBar>,
    clients: ProgressBar,
    groups: BTreeMap<GroupName, ProgressBar>,
    blockers: ProgressBar,
}

impl Bars {
    fn new() -> Self {
        let all = MultiProgress::new();
        let add = |template| all.add(ProgressBar::new(0).with_style(style(template)));
        let head = add("{spinner} {msg}  {elapsed}");
        head.enable_steady_tick(TICK);
        let (clients, blockers) = (add("  {msg}"), add("{msg}"));
        Self { all, head, copy: None, clients, groups: BTreeMap::new(), blockers }
    }

    fn show(&mut self, progress: &MigrationProgress) {
        self.head.set_message(escape(&headline(progress)));
        if let Some(copy) = progress.copy() {
            let bar = self.copy.get_or_insert_with(|| {
                let bar = ProgressBar::new(copy.total).with_style(style("  [{bar:20}] history  {msg}"));
                self.all.insert_after(&self.head, bar)
            });
            bar.set_length(copy.total);
            bar.set_position(copy.copied);
            bar.set_message(copied(copy.copied, copy.total));
        } else if let Some(bar) = self.copy.take() {
            bar.finish_and_clear();
        }
        match acks(progress) {
            Some((given, all)) => {
                self.clients.set_style(style("  [{bar:20}] clients ready: {pos} of {len}"));
                self.clients.set_length(all as u64);
                self.clients.set_position(given as u64);
            }
            None => self.clients.set_style(style("  {msg}")),
        }
        self.clients.tick();
        for entry in &progress.groups {
            let bar = self.groups.entry(entry.name.clone()).or_insert_with(|| {
                let bar = ProgressBar::new(0).with_style(style("  [{bar:20}] {prefix}  {msg}"));
                self.all
                    .insert_before(&self.blockers, bar.with_prefix(escape(&format!("group {}", entry.name))))
            });
            let behind = entry.behind.unwrap_or(0);
            // The bar's length is the highest lag seen so far.
            let max_lag = bar.length().unwrap_or(0).max(behind).max(1);
            bar.set_length(max_lag);
            bar.set_position(if Some(&entry.cluster) == progress.to.as_ref() || entry.behind.is_some() {
                max_lag - behind
            } else {
                0
            });
            bar.set_message(escape(&group(progress, entry)));
        }
        let blockers: Vec<String> =
            blockers(progress).iter().map(|wait| format!("  waiting: {wait}")).collect();
        self.blockers.set_message(escape(&blockers.join("\n")));
    }
}

impl Drop for Bars {
    fn drop(&mut self) {
        // Makes room for the report. Each bar is finished separately, because a ticking bar would redraw itself.
        for bar in self.groups.values().chain(&self.copy).chain([&self.head, &self.clients, &self.blockers]) {
            bar.finish_and_clear();
        }
        let _ = self.all.clear();
    }
}

pub(super) fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    style.progress_chars("=> ")
}

/// Progress as lines of text or JSON.
pub(super) struct Lines {
    output: Output,
    printed: Option<Printed>,
}

struct Printed {
    at: Instant,
    lines: Vec<String>,
    has_timer: bool,
}

impl Lines {
    pub(crate) fn new(output: Output) -> Self {
        Self { output, printed: None }
    }

    fn show(&mut self, progress: &MigrationProgress) {
        self.new_lines(progress, Instant::now()).iter().for_each(|line| note(line));
    }

    /// Returns the lines to print: a new phase and a timer immediately, and any other blocker once, if it
    /// persists. A timer that nothing else delays is repeated as it counts down.
    pub(super) fn new_lines(&mut self, progress: &MigrationProgress, now: Instant) -> Vec<String> {
        let mut waits = progress.waits_for.clone();
        let has_only_timers = self.output == Output::Table
            && !waits.is_empty()
            && waits.iter_mut().all(|blocker| time_left(blocker).is_some_and(|left| left.as_secs() > 0));
        let steps = |left: Duration| if has_only_timers { left.as_secs() / COUNTDOWN_STEP } else { 0 };
        let mut current = lines(&with_times(progress, |left| Duration::from_secs(steps(left))));
        let printed = self.printed.as_ref().filter(|printed| printed.lines.first() == current.first());
        // Every client is a blocker when a phase starts. Listing them would suggest needless restarts.
        if printed.is_none()
            && !has_only_timers
            && progress.phase != Phase::Idle
            && self.output == Output::Table
        {
            current.truncate(current.len() - blockers(progress).len());
        }
        let is_due = |printed: &Printed| {
            now.duration_since(printed.at) >= MIN_INTERVAL || (has_only_timers && !printed.has_timer)
        };
        if printed.is_some_and(|printed| printed.lines == current || !is_due(printed)) {
            return Vec::new();
        }
        let output = match self.output {
            Output::Table => lines(progress).into_iter().take(current.len()).collect(),
            Output::Json => vec![json!({ "progress": value(progress) }).to_string()],
        };
        self.printed = Some(Printed { at: now, lines: current, has_timer: has_only_timers });
        output
    }
}

/// Returns the progress with `change` applied to the remaining time of each timer.
pub(super) fn with_times(
    progress: &MigrationProgress,
    change: impl Fn(Duration) -> Duration,
) -> MigrationProgress {
    let mut progress = progress.clone();
    for left in progress.waits_for.iter_mut().filter_map(time_left) {
        *left = change(*left);
    }
    progress
}

fn time_left(blocker: &mut Blocker) -> Option<&mut Duration> {
    match blocker {
        Blocker::TooSoon { left }
        | Blocker::BackOff { left, .. }
        | Blocker::WatchingWrites { left, .. }
        | Blocker::EndsYoung { left, .. }
        | Blocker::Linger { left } => Some(left),
        _ => None,
    }
}
