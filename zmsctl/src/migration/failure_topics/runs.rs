//! Runs the migrations of retry and dead-letter topics beside that of their parent.

use std::{
    collections::{BTreeMap, HashSet},
    fmt::Write as _,
};

use futures_util::future::{join_all, select_all};
use serde_json::json;
use tokio::time::timeout;
use zms_sdk::{
    TopicName,
    admin::Admin,
    migration::{
        Blocker, DrainProgress, MigrationError, MigrationHandle, MigrationOptions, MigrationOutcome,
        MigrationProgress, Migrator, Phase, SafetyOverrides, TopicDrain, TopicState,
        failure_topics::{Action, Covered, Position, Selection, Stage},
    },
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    migration::{
        drain_display::{changes, warnings},
        drain_monitor::INCOMPLETE,
        fence,
        monitor::{INTERRUPTED, PAUSED, STOP_TIMEOUT, pauses_producers, refused},
        verify::UNVERIFIED,
    },
    ops::migration::checklist::Checklist,
    output::{print::note, view::View},
    signal::Interrupt,
    text::sanitize,
};

/// The migrations of one command. Dropping it stops them in their phases.
#[derive(Default)]
pub(crate) struct Runs {
    topics: Vec<Run>,
    /// Has only the topics that stay.
    selection: Selection,
    output: Output,
    printed: BTreeMap<TopicName, String>,
    warned: HashSet<String>,
    /// Set by the first Ctrl-C.
    is_stopping: bool,
}

struct Run {
    covered: Covered,
    action: Action,
    migrator: Migrator,
    admin: Admin,
    handle: Option<MigrationHandle>,
    /// The handle has a result, which `update` has yet to take.
    has_result: bool,
    state: TopicState,
}

impl Runs {
    /// Begins the action of each topic that waits for no parent. A topic without an action is left out.
    pub(crate) async fn begin(
        context: &Context,
        migrator: &Migrator,
        mut selection: Selection,
        action: impl Fn(&Covered) -> Option<Action>,
    ) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        let mut runs = Vec::new();
        for covered in std::mem::take(&mut selection.covered) {
            let Some(action) = action(&covered) else { continue };
            let state = match &covered.stage {
                Stage::Unreadable(error) => TopicState::Failed(error.clone().into()),
                _ => TopicState::Waiting,
            };
            let mut run = Run {
                covered,
                action,
                migrator: migrator.clone(),
                admin: admin.clone(),
                handle: None,
                has_result: false,
                state,
            };
            run.begin_if_due();
            runs.push(run);
        }
        Ok(Self { topics: runs, selection, output: context.output(), ..Self::default() })
    }

    /// Starts the migrations that have only waited for `parent`, if its `progress` shows the cutover.
    pub(crate) fn observe(&mut self, parent: &MigrationProgress) {
        if parent.phase == Phase::Drain || (parent.phase == Phase::Closing && parent.left != parent.to) {
            self.release(&parent.topic);
        }
    }

    /// Starts the migrations that have only waited for the cutover of `parent`.
    pub(crate) fn release(&mut self, parent: &TopicName) {
        if self.is_stopping {
            return;
        }
        for run in &mut self.topics {
            run.covered.awaited.retain(|awaited| awaited != parent);
            run.begin_if_due();
        }
    }

    /// Starts no further migration. Returns whether that was already the case.
    pub(crate) fn begin_stopping(&mut self) -> bool {
        std::mem::replace(&mut self.is_stopping, true)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub(crate) fn pauses_producers(&self) -> bool {
        self.topics.iter().filter_map(|run| run.handle.as_ref()).any(|it| pauses_producers(&it.progress()))
    }

    /// Completes when [`Self::update`] has something to do. Cancel safe.
    pub(crate) async fn changed(&mut self) {
        let running = self.topics.iter_mut().filter(|run| run.handle.is_some());
        let changes: Vec<_> = running.map(|run| Box::pin(run.changed())).collect();
        if changes.is_empty() {
            return std::future::pending().await;
        }
        select_all(changes).await;
    }

    /// Takes the results that have arrived, and returns the lines to print.
    pub(crate) async fn update(&mut self) -> Vec<String> {
        let mut notes = Vec::new();
        for run in &mut self.topics {
            let name = &run.covered.topic.name;
            let preflight = run.handle.as_ref().and_then(MigrationHandle::preflight);
            // With JSON output, every line of stderr is an object.
            let preflight = preflight.filter(|_| self.output == Output::Table);
            notes.extend(preflight.map(|preflight| Checklist::new(name, &preflight).brief(name)));
            run.take_result().await;
        }
        let progress = self.progress();
        notes.extend(warnings(&progress, self.output));
        notes.retain(|line| self.warned.insert(line.clone()));
        notes.extend(changes(self.output, &mut self.printed, &progress));
        notes
    }

    /// Displays the migrations until they have ended, or until the operator stops them.
    pub(crate) async fn finish(&mut self, interrupt: &mut Interrupt) {
        while self.topics.iter().any(|run| run.handle.is_some()) {
            if self.is_stopping && !self.pauses_producers() {
                break;
            }
            if interrupt.cancellable(self.changed()).await.is_none() {
                if self.begin_stopping() {
                    break;
                }
                if self.pauses_producers() {
                    note(PAUSED);
                }
            }
            for line in self.update().await {
                note(&line);
            }
        }
        self.stop().await;
    }

    /// Stops the coordinators, and reads the phases in which they have left their migrations.
    pub(crate) async fn stop(&mut self) {
        let stop = async |run: &mut Run| {
            let Some(handle) = run.handle.take() else { return };
            let seen = handle.progress();
            let now = timeout(STOP_TIMEOUT, handle.stop()).await.ok().and_then(Result::ok);
            run.state = TopicState::Moving(Box::new(now.unwrap_or(seen)));
        };
        join_all(self.topics.iter_mut().map(&stop)).await;
    }

    /// Returns the state of each topic, except those that were on the target before.
    pub(crate) fn progress(&self) -> DrainProgress {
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

    fn code(&self) -> u8 {
        let is_unverified =
            |run: &Run| matches!(run.state, TopicState::Failed(MigrationError::Unverified { .. }));
        if self.is_stopping {
            INTERRUPTED
        } else if self.topics.iter().all(|run| run.has_succeeded() || is_unverified(run)) {
            UNVERIFIED
        } else {
            INCOMPLETE
        }
    }

    fn unfinished(&self, parent: &TopicName) -> Option<String> {
        let lines: Vec<_> =
            self.topics.iter().filter(|run| !run.has_succeeded()).map(Run::describe).collect();
        (!lines.is_empty())
            .then(|| format!("{}\n  to continue: zmsctl migrate resume {parent}", lines.join("\n  ")))
    }
}

impl Run {
    fn has_begun(&self) -> bool {
        self.handle.is_some() || !matches!(self.state, TopicState::Waiting)
    }

    fn begin_if_due(&mut self) {
        let name = &self.covered.topic.name;
        self.handle = Some(match &self.action {
            _ if self.has_begun() => return,
            // A running migration may have paused its producers, so it never waits.
            _ if !self.covered.awaited.is_empty() && !matches!(self.covered.stage, Stage::Running(_)) => {
                return;
            }
            Action::Start(_, options) => self.migrator.start(name, MigrationOptions::clone(options)),
            Action::Resume(overrides, groups) => {
                self.migrator.resume_without_offsets(name, overrides.clone(), groups.clone())
            }
            Action::Abort => self.migrator.abort(name),
        });
    }

    async fn changed(&mut self) {
        let Some(handle) = &mut self.handle else { return };
        match handle.changed().await {
            Some(progress) => self.state = TopicState::Moving(Box::new(progress)),
            None => self.has_result = true,
        }
    }

    async fn take_result(&mut self) {
        let has_result = std::mem::take(&mut self.has_result);
        let Some(handle) = self.handle.take_if(|_| has_result) else { return };
        self.state = match handle.end().await {
            Ok(report) => TopicState::Ended(Box::new(report)),
            Err(error) if self.was_started_elsewhere(&error).await => {
                self.action = Action::Resume(SafetyOverrides::default(), Vec::new());
                TopicState::Waiting
            }
            Err(error) => TopicState::Failed(error),
        };
        self.begin_if_due();
    }

    /// Two commands that run the parent's migration both see its cutover, and only one can start this topic.
    async fn was_started_elsewhere(&self, error: &MigrationError) -> bool {
        let (Action::Start(to, _), MigrationError::Refused(blockers)) = (&self.action, error) else {
            return false;
        };
        let is_taken =
            |it: &Blocker| matches!(it, Blocker::AnotherMove { .. } | Blocker::AlreadyThere { .. });
        let position = Position::read(&self.admin, &self.covered.topic.name);
        blockers.iter().any(is_taken) && position.await.is_ok_and(|it| it.destination() == to)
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
        let TopicState::Ended(report) = &self.state else { return self.was_on_target() };
        match report.ending {
            MigrationOutcome::Moved(_) => !matches!(self.action, Action::Abort),
            MigrationOutcome::Aborted(_) => matches!(self.action, Action::Abort),
            MigrationOutcome::NothingToDo => true,
        }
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
            TopicState::Failed(error) => sanitize(&format!("{name}: {error}")),
        }
    }
}
