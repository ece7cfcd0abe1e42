//! Sets up the retry and dead-letter topics that a file gives its groups, as `group set --retries` does.

use futures_util::{StreamExt, stream};
use zms_sdk_client::GroupName;
use zms_sdk_operator::admin::{Admin, GroupMeta};

use super::{
    plan::Plan,
    step::{Change, Edit, Step},
};
use crate::{
    context::Context,
    ops::{
        CONCURRENCY,
        failure_topics::links::{
            Role,
            inspection::Inspection,
            loss::{Losses, affects_links},
            setup::{ActionKind, GroupChange, SetUp},
        },
        problem::Problem,
        registry::snapshot::Snapshot,
        registry_file::file::RegistryFile,
    },
};

impl Plan<'_> {
    /// Reports the changes of links that need the brokers. A plan only warns, so that it can validate a file.
    pub(crate) fn skip_links(&mut self, is_plan: bool) {
        for step in &mut self.steps {
            let Some(group) = step.group(&self.snapshot) else { continue };
            let GroupChange { name, before, after } = group.change();
            let is_registered = |role: Role| {
                role.topic_of(after).is_none_or(|topic| {
                    let has_reader =
                        self.snapshot.groups.contains(topic) || self.file.groups.contains_key(topic.as_str());
                    (self.snapshot.topics.contains(topic) || self.file.topics.contains_key(topic))
                        && (role != Role::Retries || has_reader)
                })
            };
            if !Role::ALL.into_iter().all(is_registered)
                || before.is_some_and(|before| affects_links(name, before, after))
            {
                let reason =
                    "its retry and dead-letter topics need the brokers; omit --no-broker-checks".to_owned();
                if is_plan { step.warnings.push(reason) } else { step.refuse(reason) }
            }
        }
    }

    /// Finds what the groups' links lack once the file's entries are written, and refuses the changes that
    /// would leave failed messages unattended.
    pub(crate) async fn check_links(&mut self, context: &Context) {
        let inspection = &Inspection::new(context, &self.planned);
        let file = self.file;
        let snapshot = &self.snapshot;
        let steps = self.steps.iter_mut().filter(|step| step.problem.is_none());
        let checks = stream::iter(steps).for_each_concurrent(CONCURRENCY, |step| async move {
            let Some(group) = step.group(snapshot) else { return };
            step.check(Box::pin(group.check_losses(context)).await);
            if Role::ALL.iter().all(|role| role.topic_of(&group.entry.after).is_none()) {
                return;
            }
            match Box::pin(group.plan(inspection, file)).await {
                Ok((mut setup, is_pending)) => {
                    step.warnings.append(&mut setup.warnings);
                    step.set_up = is_pending.then(|| setup.actions.iter().map(ToString::to_string).collect());
                }
                Err(problem) if group.adds_link(file) => step.check(Err(problem)),
                Err(problem) => step.warnings.push(problem.message),
            }
        });
        checks.await;
    }

    /// Sets up and writes the groups whose links lack something. They take turns, because they may share a
    /// topic.
    pub(super) async fn carry_out_links(&mut self, context: &Context) {
        let inspection = &Inspection::new(context, &Admin::new(self.registry.clone()));
        for step in self.steps.iter_mut().filter(|step| step.problem.is_none() && step.set_up.is_some()) {
            let Some(group) = step.group(&self.snapshot) else { continue };
            let result = async {
                let (setup, _) = Box::pin(group.plan(inspection, self.file)).await?;
                Box::pin(setup.carry_out(inspection, |_| ())).await?;
                step.carry_out(&self.registry).await.map(|()| setup)
            };
            match result.await {
                Ok(setup) => {
                    step.set_up = Some(setup.actions.iter().map(ToString::to_string).collect());
                    let new: Vec<_> =
                        setup.warnings.into_iter().filter(|it| !step.warnings.contains(it)).collect();
                    step.warnings.extend(new);
                }
                Err(problem) => step.check(Err(problem)),
            }
        }
    }
}

/// A group of the file, changed or not.
struct FileGroup {
    name: GroupName,
    entry: Change<GroupMeta>,
}

impl Step<'_> {
    fn group(&self, snapshot: &Snapshot) -> Option<FileGroup> {
        let name = GroupName::new(&self.place.name).ok().filter(|_| self.place.kind == "group")?;
        let before = snapshot.groups.get(&name).ok()?.cloned();
        let after = match &self.edit {
            Some(Edit::Group(_, change)) => change.after.clone(),
            _ => before.clone()?,
        };
        Some(FileGroup { name, entry: Change { before, after } })
    }
}

impl FileGroup {
    fn change(&self) -> GroupChange<'_> {
        GroupChange { name: &self.name, before: self.entry.before.as_ref(), after: &self.entry.after }
    }

    async fn check_losses(&self, context: &Context) -> Result<(), Problem> {
        let Change { before: Some(before), after } = &self.entry else { return Ok(()) };
        let Losses(losses) = Losses::of_group_change(context, &self.name, before, Some(after)).await?;
        if losses.is_empty() {
            return Ok(());
        }
        Err(Problem::refused(format!(
            "{}; correct the file, or make the change with `zmsctl group set --force`",
            losses.join("; ")
        )))
    }

    /// Leaves out what the file's own tables decide. Also returns whether anything is missing so far, even if
    /// those tables provide it.
    async fn plan(&self, inspection: &Inspection<'_>, file: &RegistryFile) -> Result<(SetUp, bool), Problem> {
        let mut setup = SetUp::plan(inspection, self.change()).await?;
        let is_pending = !setup.actions.is_empty();
        let is_requested =
            |topic: &_| file.topics.get(topic).is_some_and(|(_, table)| table.request.is_some());
        setup.absent_sources.retain(|topic| !is_requested(topic));
        setup.actions.retain(|action| match action.kind {
            ActionKind::Create(_) => !is_requested(&action.topic),
            ActionKind::SetStandby => !file.topics.contains_key(&action.topic),
            ActionKind::Register | ActionKind::AddReader => true,
        });
        setup.check_sources()?;
        Ok((setup, is_pending))
    }

    /// A link that is restored from a backup is not new. That must succeed whatever state its topic is in.
    fn adds_link(&self, file: &RegistryFile) -> bool {
        let Change { before, after } = &self.entry;
        Role::ALL.into_iter().any(|role| {
            let Some(topic) = role.topic_of(after) else { return false };
            if let Some(before) = before {
                return role.topic_of(before) != Some(topic);
            }
            let has_reader = file.groups.contains_key(topic.as_str());
            file.topics.get(topic).is_none_or(|(_, table)| table.request.is_some())
                || (role == Role::Retries && !has_reader)
        })
    }
}
