//! Displays the migrations of retry and dead-letter topics beside that of their parent.

use std::{
    collections::{BTreeMap, HashSet},
    fmt::Write as _,
};

use serde_json::json;
use tokio::time::timeout;
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{
    ClusterDrain, DrainProgress, MigrationError, MigrationHandle, MigrationOutcome, Migrator, Phase,
    TopicDrain, TopicState,
    failure_topics::{Action, Covered, Selection, Stage},
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    exit::Exit,
    foreground::{
        drain_display::{changes, warnings},
        fence,
        follow::{Followed, Follower, PAUSED, STOP_TIMEOUT},
        monitor::{pauses_producers, refused},
    },
    ops::migration::{checklist::Checklist, remedy, request::has_succeeded},
    output::{print::note, view::View},
    text::sanitize,
};

/// The migrations of one command. Dropping it stops them in their phases.
#[derive(Default)]
pub(crate) struct Runs {
    /// `None` once all have ended or were stopped.
    drain: Option<ClusterDrain>,
    has_ended: bool,
    topics: Vec<Run>,
    selection: Selection,
    output: Output,
    printed: BTreeMap<TopicName, String>,
    warned: HashSet<String>,
    /// The command has stopped them, after Ctrl-C or the failure of their parent.
    was_stopped: bool,
}

struct Run {
    covered: Covered,
    action: Action,
    state: TopicState,
}

impl Runs {
    /// Calls [`Selection::run`]. A topic without an action is left out.
    pub(crate) fn begin(
        output: Output,
        migrator: &Migrator,
        (parent, action): (&TopicName, Action),
        selection: Selection,
        action_for: impl Fn(&Covered) -> Option<Action>,
    ) -> (MigrationHandle, Self) {
        let (run, drain) = selection.run(migrator, parent, action, &action_for);
        let topics = selection.covered.iter().filter_map(|covered| {
            Some(Run { covered: covered.clone(), action: action_for(covered)?, state: TopicState::Waiting })
        });
        (run, Self { drain: Some(drain), topics: topics.collect(), selection, output, ..Self::default() })
    }

    /// Completes when [`Self::update`] has something to do. Cancel safe.
    pub(crate) async fn next_state(&mut self) {
        let Some(drain) = &mut self.drain else { return std::future::pending().await };
        match drain.changed().await {
            Some(progress) => self.set_states(progress),
            None => self.has_ended = true,
        }
    }

    fn set_states(&mut self, progress: DrainProgress) {
        for (run, topic) in self.topics.iter_mut().zip(progress.topics) {
            run.state = topic.state;
        }
    }

    /// Returns the lines to print.
    pub(crate) fn update(&mut self) -> Vec<String> {
        let preflights = self.drain.iter().flat_map(ClusterDrain::take_preflights);
        // With JSON output, every line of stderr is an object.
        let preflights = preflights.filter(|_| self.output == Output::Table);
        let mut notes: Vec<_> =
            preflights.map(|(name, preflight)| Checklist::new(&name, &preflight).brief(&name)).collect();
        if self.has_ended {
            self.drain = None;
        }
        let progress = self.progress();
        notes.extend(warnings(&progress, self.output, true));
        notes.retain(|line| self.warned.insert(line.clone()));
        notes.extend(changes(self.output, &mut self.printed, &progress));
        notes
    }

    /// Displays the migrations until they have ended, or until the operator stops them.
    pub(in crate::foreground) async fn finish(&mut self, follower: &mut Follower<'_>) {
        if self.drain.is_some() {
            follower.follow(self).await;
        }
        self.was_stopped = follower.is_stopping;
        self.stop().await;
    }

    /// Stops the coordinators, and reads the phases in which they have left their migrations.
    pub(crate) async fn stop(&mut self) {
        if let Some(drain) = self.drain.take()
            && let Ok(Ok(progress)) = timeout(STOP_TIMEOUT, drain.stop()).await
        {
            self.set_states(progress);
        }
    }

    /// Returns the state of each topic, except those that were on the target before.
    fn progress(&self) -> DrainProgress {
        DrainProgress {
            topics: self.topics.iter().filter(|run| !run.was_on_target()).map(Run::row).collect(),
        }
    }

    /// Adds the unfinished topics to an error that ends the command for `parent`.
    pub(crate) fn add_to_error(&self, parent: &TopicName, error: CommandError) -> CommandError {
        match self.unfinished(parent).filter(|_| self.topics.iter().any(Run::has_begun)) {
            Some(lines) => {
                CommandError::WithCode { message: format!("{error}\n  {lines}"), code: error.code() }
            }
            None => error,
        }
    }

    /// Adds the results to the report of `parent`, which fails unless all are the expected ones.
    pub(crate) async fn add_to_report(&self, context: &Context, parent: &TopicName, mut view: View) -> View {
        let View::Report { value, text, failure } = &mut view else { return view };
        let all = DrainProgress { topics: self.topics.iter().map(Run::row).collect() };
        let mut lines = String::new();
        for run in &self.topics {
            let _ = writeln!(lines, "  {:18} {}", super::kind(&run.covered.topic), run.describe());
        }
        let own = View::Report { value: json!(all), text: lines, failure: None };
        if let View::Report { value: own, text: lines, .. } =
            fence::add_to_drain_report(context, &all, own).await
        {
            text.push_str(&lines);
            let rows = own["topics"].as_array().into_iter().flatten().zip(&self.topics);
            super::inspection::add_rows(
                &self.selection,
                value,
                rows.map(|(row, run)| super::label(&run.covered.topic, row.clone())).collect(),
            );
        }
        *failure = match failure.take() {
            Some(error) => Some(self.add_to_error(parent, error)),
            None => {
                self.unfinished(parent).map(|message| CommandError::WithCode { message, code: self.code() })
            }
        };
        view
    }

    fn code(&self) -> Exit {
        let is_unverified =
            |run: &Run| matches!(run.state, TopicState::Failed(MigrationError::Unverified { .. }));
        if self.was_stopped {
            Exit::Interrupted
        } else if self.topics.iter().all(|run| run.has_succeeded() || is_unverified(run)) {
            Exit::Unverified
        } else {
            Exit::Incomplete
        }
    }

    fn unfinished(&self, parent: &TopicName) -> Option<String> {
        let lines: Vec<_> =
            self.topics.iter().filter(|run| !run.has_succeeded()).map(Run::describe).collect();
        (!lines.is_empty()).then(|| {
            format!("{}\n  to continue: {}", lines.join("\n  "), zmsctl!("migrate resume {}", parent))
        })
    }
}

impl Followed for Runs {
    async fn changed(&mut self) -> bool {
        self.next_state().await;
        !self.has_ended
    }

    fn show(&mut self) {
        for line in self.update() {
            note(&line);
        }
    }

    fn print(&self, text: &str) {
        note(text);
    }

    fn reason_to_continue(&self) -> Option<&'static str> {
        self.drain.as_ref().is_some_and(ClusterDrain::pauses_producers).then_some(PAUSED)
    }
}

impl Run {
    fn has_begun(&self) -> bool {
        !matches!(self.state, TopicState::Waiting) && !matches!(self.covered.stage, Stage::OnTarget)
    }

    /// Returns whether the topic needed no migration, and has not failed its verification.
    fn was_on_target(&self) -> bool {
        match &self.state {
            TopicState::Waiting => matches!(self.covered.stage, Stage::OnTarget),
            TopicState::Ended(report) => report.ending == MigrationOutcome::NothingToDo,
            _ => false,
        }
    }

    fn has_succeeded(&self) -> bool {
        has_succeeded(&self.covered, &self.action, &self.state)
    }

    fn row(&self) -> TopicDrain {
        TopicDrain { topic: self.covered.topic.name.clone(), state: self.state.clone() }
    }

    fn describe(&self) -> String {
        let name = &self.covered.topic.name;
        match &self.state {
            TopicState::Waiting => self.covered.describe(),
            TopicState::Moving(progress) if progress.phase == Phase::Idle => {
                format!("the migration of {name} was stopped before its start or its verification")
            }
            TopicState::Moving(progress) => {
                let effect = if pauses_producers(progress) { ", and its producers are paused" } else { "" };
                format!("the migration of {name} was stopped in phase {}{effect}", progress.phase)
            }
            TopicState::Ended(_) if self.was_on_target() && matches!(self.covered.stage, Stage::OnTarget) => {
                self.covered.describe()
            }
            TopicState::Ended(report) => sanitize(&report.to_string()),
            TopicState::Failed(error @ MigrationError::Refused(_)) => {
                refused(name, error.clone()).to_string()
            }
            TopicState::Failed(error) => sanitize(&format!("{name}: {}", remedy::in_error(error))),
        }
    }
}
