//! Where the operator watches a move: bars on a terminal, else lines.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use serde_json::json;
use zms_sdk::{
    GroupName,
    migration::{Blocker, MigrationProgress, Phase, Warning},
};

use super::progress::{answers, copied, group, headline, lines, value, waits};
use crate::output::{
    print::{escape, note},
    text::visible,
    view::Output,
};

/// Where no terminal is, what changes within one phase is told so often.
const PACE: Duration = Duration::from_secs(5);
/// How often the time shown moves on.
const TICK: Duration = Duration::from_millis(250);

/// Shows how far a move is, on stderr: what comes of it goes to stdout.
pub(super) enum Screen {
    Bars(Bars),
    Lines(Lines),
}

impl Screen {
    pub(super) fn new(output: Output) -> Self {
        if output == Output::Table && io::stderr().is_terminal() {
            Self::Bars(Bars::new())
        } else {
            Self::Lines(Lines::new(output))
        }
    }

    pub(super) fn show(&mut self, progress: &MigrationProgress) {
        if progress.phase == Phase::Idle && progress.waits_for.is_empty() && progress.trouble.is_none() {
            // Not begun, or over: what came of it is said elsewhere.
            return;
        }
        match self {
            Self::Bars(bars) => bars.show(progress),
            Self::Lines(lines) => lines.show(progress),
        }
    }

    /// Says something to know, that the move does not wait for. Programs find it in the progress.
    pub(super) fn warn(&self, warning: &Warning) {
        if !matches!(self, Self::Lines(Lines { output: Output::Json, .. })) {
            self.say(&format!("  to know: {}", visible(&warning.to_string())));
        }
    }

    /// Says something that stays.
    pub(super) fn say(&self, text: &str) {
        match self {
            Self::Bars(bars) => bars.all.suspend(|| note(text)),
            Self::Lines(_) => note(text),
        }
    }
}

/// A bar for the clients, and one for each group that has something left to handle.
pub(super) struct Bars {
    all: MultiProgress,
    head: ProgressBar,
    copy: Option<ProgressBar>,
    clients: ProgressBar,
    groups: BTreeMap<GroupName, ProgressBar>,
    waits: ProgressBar,
}

impl Bars {
    fn new() -> Self {
        let all = MultiProgress::new();
        let add = |template| all.add(ProgressBar::new(0).with_style(style(template)));
        let head = add("{spinner} {msg}  {elapsed}");
        head.enable_steady_tick(TICK);
        let (clients, waits) = (add("  {msg}"), add("{msg}"));
        Self { all, head, copy: None, clients, groups: BTreeMap::new(), waits }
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
        match answers(progress) {
            Some((given, all)) => {
                self.clients.set_style(style("  [{bar:20}] {pos} of {len} clients are ready"));
                self.clients.set_length(all as u64);
                self.clients.set_position(given as u64);
            }
            None => self.clients.set_style(style("  {msg}")),
        }
        self.clients.tick();
        for of in &progress.groups {
            let bar = self.groups.entry(of.name.clone()).or_insert_with(|| {
                let bar = ProgressBar::new(0).with_style(style("  [{bar:20}] {prefix}  {msg}"));
                self.all.insert_before(&self.waits, bar.with_prefix(escape(&format!("group {}", of.name))))
            });
            let behind = of.behind.unwrap_or(0);
            // As far behind as it was seen: the bar fills from there.
            let most = bar.length().unwrap_or(0).max(behind).max(1);
            bar.set_length(most);
            bar.set_position(if Some(&of.cluster) == progress.to.as_ref() || of.behind.is_some() {
                most - behind
            } else {
                0
            });
            bar.set_message(escape(&group(progress, of)));
        }
        let waits: Vec<String> = waits(progress).iter().map(|wait| format!("  waits: {wait}")).collect();
        self.waits.set_message(escape(&waits.join("\n")));
    }
}

impl Drop for Bars {
    fn drop(&mut self) {
        // What is left to say comes in their place. Each bar by itself: one that ticks would come back.
        for bar in self.groups.values().chain(&self.copy).chain([&self.head, &self.clients, &self.waits]) {
            bar.finish_and_clear();
        }
        let _ = self.all.clear();
    }
}

fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).expect("the template is one of this file");
    style.progress_chars("=> ")
}

/// Lines for logs, and for programs.
pub(super) struct Lines {
    output: Output,
    told: Option<Told>,
}

struct Told {
    at: Instant,
    lines: Vec<String>,
}

impl Lines {
    pub(super) fn new(output: Output) -> Self {
        Self { output, told: None }
    }

    fn show(&mut self, progress: &MigrationProgress) {
        self.news(progress, Instant::now()).iter().for_each(|line| note(line));
    }

    /// Each phase at once. What it waits for is worth a line when it still does after a while, and then once.
    pub(super) fn news(&mut self, progress: &MigrationProgress, now: Instant) -> Vec<String> {
        let mut news = lines(&without_times(progress));
        let told = self.told.as_ref().filter(|told| told.lines.first() == news.first());
        // Everybody is waited for at first. Nobody shall restart a service for that.
        if told.is_none() && progress.phase != Phase::Idle && self.output == Output::Table {
            news.truncate(news.len() - waits(progress).len());
        }
        if told.is_some_and(|told| told.lines == news || now.duration_since(told.at) < PACE) {
            return Vec::new();
        }
        let said = match self.output {
            Output::Table => lines(progress).into_iter().take(news.len()).collect(),
            Output::Json => vec![json!({ "progress": value(progress) }).to_string()],
        };
        self.told = Some(Told { at: now, lines: news });
        said
    }
}

/// The same without the times that are left: that they pass is no news.
fn without_times(progress: &MigrationProgress) -> MigrationProgress {
    let mut progress = progress.clone();
    for obstacle in &mut progress.waits_for {
        if let Blocker::TooSoon { left }
        | Blocker::BackOff { left, .. }
        | Blocker::EndsYoung { left, .. }
        | Blocker::Linger { left } = obstacle
        {
            *left = Duration::ZERO;
        }
    }
    progress
}
