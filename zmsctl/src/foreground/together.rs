//! `zmsctl topic migrate` with several topics.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{DrainProgress, Migrator, failure_topics::Selection};

use super::{
    drain_monitor::{RESULTS, Style, Watcher, row},
    follow::Follower,
    monitor::not_started,
    plan::Plan,
};
use crate::{
    context::Context,
    error::CommandError,
    exit::Exit,
    ops::migration::{drain_result::TopicCounts, request::Request},
    output::view::{View, table},
    signal::Interrupt,
    text::topics_in_place,
};

/// Topics that migrate in one command.
pub(crate) struct Together<'a> {
    context: &'a Context,
    named: Vec<TopicName>,
    /// The named topics and their retry and dead-letter topics, sorted.
    all: Vec<TopicName>,
    selection: Selection,
    request: Request,
}

impl<'a> Together<'a> {
    pub(crate) fn new(
        context: &'a Context,
        named: Vec<TopicName>,
        selection: Selection,
        request: Request,
    ) -> Self {
        let mut all: Vec<_> =
            selection.covered.iter().map(|it| &it.topic.name).chain(&named).cloned().collect();
        all.sort();
        Self { context, named, all, selection, request }
    }

    /// Returns the cluster of each named topic. Fails unless all are registered, so that a misspelled name
    /// starts nothing.
    async fn clusters(&self) -> Result<BTreeMap<&TopicName, ClusterName>, CommandError> {
        let admin = self.context.admin().await?;
        let mut clusters = BTreeMap::new();
        for name in &self.named {
            clusters.insert(name, admin.topic(name).await?.cluster);
        }
        Ok(clusters)
    }

    /// Returns the topics that are not `listed`, because they are on the target.
    fn already_there(&self, is_listed: impl Fn(&TopicName) -> bool) -> Vec<&str> {
        let is_behind = |name: &TopicName| self.selection.unfinished().any(|it| it.topic.name == *name);
        self.all.iter().filter(|name| !is_listed(name) && !is_behind(name)).map(TopicName::as_str).collect()
    }

    fn describe_already_there(&self, topics: &[&str]) -> Option<String> {
        (!topics.is_empty()).then(|| format!("already on {}: {}", self.request.to, topics.join(", ")))
    }

    pub(crate) async fn plan(&self, migrator: &Migrator) -> Result<View, CommandError> {
        let to = &self.request.to;
        let mut clusters = self.clusters().await?;
        clusters.extend(self.selection.covered.iter().map(|it| (&it.topic.name, it.cluster.clone())));
        let mut plans = Vec::new();
        for plan in migrator.preflight_together(&self.named, &self.request.options).await? {
            let cluster = clusters.get(&plan.0.topic).unwrap_or(to).clone();
            plans.push(Plan::of(plan, &cluster, &self.request));
        }
        plans.sort_by(|one, other| one.topic.cmp(&other.topic));
        let blocked: Vec<_> = Plan::blocked(&plans).map(TopicName::as_str).collect();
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
        Ok(super::next_command::add(View::Report { value, text: texts.join("\n"), failure }, &plans))
    }

    pub(crate) async fn migrate(
        self,
        migrator: &Migrator,
        mut interrupt: Interrupt,
    ) -> Result<View, CommandError> {
        let registered = interrupt.cancellable(self.clusters()).await;
        registered.unwrap_or_else(|| Err(not_started(&self.named[0])))?;
        let drain = migrator.start_together(&self.named, self.request.options.clone());
        let mut watcher = Watcher::new(drain, self.context.output(), Style::NamedTopics);
        let mut follower = Follower::new(&mut interrupt);
        let ending = follower.follow(&mut watcher).await;
        let ended = watcher.end(ending).await?.ok_or_else(|| not_started(&self.named[0]))?;
        Ok(self.report(ended, follower.is_stopping).await)
    }

    async fn report(&self, mut ended: DrainProgress, was_interrupted: bool) -> View {
        let to = &self.request.to;
        ended.topics.sort_by(|one, other| one.topic.cmp(&other.topic));
        let there = self.already_there(|name| ended.topics.iter().any(|listed| listed.topic == *name));
        let counts = TopicCounts::of(&ended);
        let moved = counts.moved + counts.unverified;
        let skipped = there.len() as u64;
        let message = topics_in_place(moved + skipped, counts.all + skipped, &format!("on {to}"));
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
        let failure = match counts.failure(&message) {
            _ if was_interrupted => Some(CommandError::WithCode {
                message: format!("interrupted; {message}, and the same command resumes the others"),
                code: Exit::Interrupted,
            }),
            failure => failure,
        };
        super::fence::add_to_drain_report(self.context, &ended, View::Report { value, text, failure }).await
    }
}
