//! Checks and prepares the standbys that a file sets, as `topic set --standby` does.

use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::{Admin, Safety, TopicMeta},
    migration::Check,
};

use super::{
    plan::Plan,
    step::{Change, Edit, Step},
};
use crate::{
    context::Context,
    error::CommandError,
    ops::{migration::failover, problem::Problem},
};

impl Step<'_> {
    /// Returns the topic and the standby that this step gives it, or creates it on again.
    fn new_standby(&self) -> Option<(TopicName, ClusterName)> {
        if self.missing_standby.is_some() && self.problem.is_none() {
            return self.missing_standby.clone();
        }
        let Some(Edit::Topic(name, Change { before, after })) = &self.edit else { return None };
        let is_new = before.as_ref().is_none_or(|before| before.standby != after.standby);
        let has_failed_over = self.migration.is_some_and(|(_, nodes)| {
            nodes.record.is_running() || after.standby.as_ref() == Some(&after.cluster)
        });
        let standby =
            after.standby.clone().filter(|_| is_new && !has_failed_over && self.problem.is_none())?;
        Some((name.clone(), standby))
    }
}

impl<'a> Plan<'a> {
    fn steps_with_standby(&mut self) -> (Vec<&mut Step<'a>>, Vec<(TopicName, ClusterName)>) {
        self.steps.iter_mut().filter_map(|step| step.new_standby().map(|pair| (step, pair))).unzip()
    }

    /// Warns of each new standby, for a run that does not ask the brokers.
    pub(crate) fn skip_standbys(&mut self) {
        let (steps, pairs) = self.steps_with_standby();
        for (step, (topic, standby)) in steps.into_iter().zip(pairs) {
            step.warnings.push(format!(
                "the standby is not prepared; run `{}`",
                zmsctl!("topic set {} --standby {}", topic, standby)
            ));
        }
    }

    /// Refuses the standbys that would not work. Only a registered topic can be checked.
    pub(crate) async fn check_standbys(&mut self, context: &Context) -> Result<(), CommandError> {
        let (steps, pairs) = self.steps_with_standby();
        let (registered, new): (Vec<_>, Vec<_>) = steps
            .into_iter()
            .zip(pairs)
            .partition(|(step, _)| step.needs.is_empty() && !step.edit.as_ref().is_some_and(Edit::is_new));
        for (step, (_, standby)) in new {
            step.warnings
                .push(format!("the standby {standby} is checked and prepared when the file is applied"));
        }
        let (steps, pairs): (Vec<_>, Vec<_>) = registered.into_iter().unzip();
        if pairs.is_empty() {
            return Ok(());
        }
        let results = context.migrator().await?.check_standbys(&pairs).await?;
        for ((step, (topic, standby)), checks) in steps.into_iter().zip(&pairs).zip(results) {
            // The run creates the topic there, or adds partitions.
            let is_lasting = |check: &&Check| !["standby", "target-topic"].contains(&check.name);
            step.check(
                failover::refusal(topic, standby, checks.iter().filter(is_lasting))
                    .map_or(Ok(()), |it| Err(Problem::refused(it))),
            );
        }
        Ok(())
    }

    /// Prepares the standbys that have been written, and takes back those that would not work.
    pub(crate) async fn prepare_standbys(&mut self, context: &Context) -> Result<(), CommandError> {
        let admin = Admin::new(self.registry.clone());
        let (mut steps, pairs) = self.steps_with_standby();
        if pairs.is_empty() {
            return Ok(());
        }
        let results = context.migrator().await?.prepare_standbys(&pairs).await?;
        for ((step, (topic, standby)), checks) in steps.iter_mut().zip(&pairs).zip(results) {
            let Some(refusal) = failover::refusal(topic, standby, &checks) else { continue };
            if step.missing_standby.is_some() {
                step.refuse(format!("was not created on its standby, because {refusal}"));
                continue;
            }
            let Some(Edit::Topic(_, Change { before, .. })) = &step.edit else { continue };
            let restore =
                |meta: &mut TopicMeta| meta.standby = before.as_ref().and_then(|it| it.standby.clone());
            admin.set_topic(topic, Safety::Checked, restore).await?;
            step.refuse(format!("was written without its new standby, because {refusal}"));
        }
        let topics: Vec<_> = pairs.into_iter().map(|(topic, _)| topic).collect();
        for status in failover::statuses(context, &topics).await? {
            let step = steps
                .iter_mut()
                .find(|step| step.place.name == status.name.as_str() && step.problem.is_none());
            if let Some(step) = step {
                step.warnings.extend(failover::lack_of_protection(&status));
            }
        }
        Ok(())
    }

    /// Warns of each dead-letter topic that has been written, and would stay behind in a failover.
    pub(crate) async fn check_dead_letters(&mut self, context: &Context) {
        for step in self.steps.iter_mut().filter(|step| step.problem.is_none()) {
            if let Some(Edit::Topic(name, _)) = &step.edit {
                step.warnings.extend(failover::dead_letter_warnings(context, name).await);
            }
        }
    }
}
