//! `zmsctl topic migrate` with several topics.

use serde_json::{Value, json};
use zms_sdk::{
    ClusterName, TopicName,
    migration::{Migrator, TopicPlan},
};

use super::{
    drain::{RESULTS, row, watch},
    drain_display::TopicCounts,
    options::MigrationArgs,
    plan::Plan,
};
use crate::{
    context::Context,
    error::CommandError,
    output::{
        text::plural,
        view::{View, table},
    },
    signal::Interrupt,
};

/// Registered topics that migrate in one command.
pub(super) struct Together<'a> {
    context: &'a Context,
    /// Each topic with its current cluster.
    topics: Vec<(TopicName, ClusterName)>,
    options: &'a MigrationArgs,
}

impl<'a> Together<'a> {
    /// Fails unless every topic is registered, so that a misspelled name starts nothing.
    pub(super) async fn new(
        context: &'a Context,
        names: &[TopicName],
        options: &'a MigrationArgs,
    ) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        let mut topics = Vec::new();
        for name in names {
            topics.push((name.clone(), admin.topic(name).await?.cluster));
        }
        Ok(Self { context, topics, options })
    }

    fn names(&self) -> Vec<TopicName> {
        self.topics.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Returns the topics that are not `listed`, because they are on the target.
    fn already_there(&self, is_listed: impl Fn(&TopicName) -> bool) -> Vec<&str> {
        self.topics.iter().filter(|(name, _)| !is_listed(name)).map(|(name, _)| name.as_str()).collect()
    }

    fn describe_already_there(&self, topics: &[&str]) -> Option<String> {
        (!topics.is_empty()).then(|| format!("already on {}: {}", self.options.to, topics.join(", ")))
    }

    pub(super) async fn plan(&self, migrator: &Migrator) -> Result<View, CommandError> {
        let to = &self.options.to;
        let mut plans = Vec::new();
        for (plan, preflight) in
            migrator.preflight_together(&self.names(), &self.options.to_options()).await?
        {
            let TopicPlan { topic, resumes, .. } = plan;
            let current =
                self.topics.iter().find(|(name, _)| *name == topic).map_or(to, |(_, cluster)| cluster);
            let (from, mode, resumes) = match resumes {
                Some(progress) => (progress.from, progress.mode, Some(progress.phase)),
                None => (None, self.options.mode(), None),
            };
            let from = from.unwrap_or_else(|| current.clone());
            plans.push(Plan { topic, from, to: to.clone(), mode, resumes, preflight });
        }
        let blocked: Vec<_> =
            plans.iter().filter(|plan| !plan.can_begin()).map(|plan| plan.topic.as_str()).collect();
        let failure = (!blocked.is_empty()).then(|| {
            CommandError::Refused(format!(
                "{} cannot be migrated to {to}; see the blocking checks",
                blocked.join(", ")
            ))
        });
        let there = self.already_there(|name| plans.iter().any(|plan| plan.topic == *name));
        let there = self.describe_already_there(&there).map(|line| line + "\n");
        let texts: Vec<_> = plans.iter().map(Plan::text).chain(there).collect();
        let value = Value::Array(plans.iter().map(Plan::value).collect());
        Ok(View::Report { value, text: texts.join("\n"), failure })
    }

    pub(super) async fn migrate(
        &self,
        migrator: &Migrator,
        interrupt: Interrupt,
    ) -> Result<View, CommandError> {
        let to = &self.options.to;
        let start = async { Ok(migrator.start_together(&self.names(), self.options.to_options())) };
        let ended = watch(start, interrupt, self.context.output()).await?;
        let there = self.already_there(|name| ended.topics.iter().any(|listed| listed.topic == *name));
        let counts = TopicCounts::of(&ended);
        let moved = counts.moved + counts.unverified;
        let skipped = there.len() as u64;
        let message = format!("{} of {} are on {to}", moved + skipped, plural(counts.all + skipped, "topic"));
        let rows: Vec<_> = ended.topics.iter().map(row).collect();
        let lines: Vec<_> =
            self.describe_already_there(&there).into_iter().chain([message.clone()]).collect();
        let text = table(RESULTS, &rows) + &lines.join("\n") + "\n";
        let value = json!({
            "to": to.as_str(),
            "moved": moved,
            "unverified": counts.unverified,
            "topics": ended.topics,
            "alreadyThere": there,
        });
        let failure = counts.failure(&message);
        Ok(super::fence::add_to_drain_report(self.context, &ended, View::Report { value, text, failure })
            .await)
    }
}
