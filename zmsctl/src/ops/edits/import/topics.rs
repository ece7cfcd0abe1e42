//! Decides which of a cluster's topics to register, and registers them.

use futures_util::{StreamExt, stream};
use zms_core::{migration::CopyNote, stats::statistics};
use zms_sdk_client::{TopicName, engine::inspect::Listing};
use zms_sdk_operator::admin::TopicMeta;

use super::{
    Import, left_out,
    report::{Outcome, Report},
};
use crate::{
    error::CommandError,
    ops::{CONCURRENCY, inventory::internal_names::has_internal_name, problem::Problem},
};

const INTERNAL: &str = "an internal topic";

impl Import<'_> {
    pub(super) async fn topics(&self, listing: &Listing, report: &mut Report) {
        if !listing.is_complete {
            report.warn_of_hidden("topics", self.cluster);
        }
        let names = listing.names.iter().chain(&listing.internal).filter(|name| self.matches(name));
        let outcomes = stream::iter(names).map(|name| async move {
            let is_internal = listing.internal.contains(name);
            (name.clone(), self.topic(name, is_internal).await.unwrap_or_else(Outcome::Failed))
        });
        report.topics.0 = outcomes.buffer_unordered(CONCURRENCY).collect().await;
    }

    async fn topic(&self, name: &str, is_internal: bool) -> Result<Outcome, Problem> {
        let (cluster, topic) = match TopicName::new(name) {
            Ok(topic) => (self.cluster, topic),
            Err(_) if is_internal => return Ok(left_out(INTERNAL)),
            Err(error) => return Ok(left_out(error.to_string())),
        };
        let migration = self.snapshot.migrations.get(name)?;
        if let Err(running) = self.snapshot.ensure_idle(&topic) {
            return Ok(left_out(running.message));
        }
        let has_left = migration.is_some_and(|it| it.has_left(cluster));
        match self.snapshot.topics.get(name)? {
            Some(entry) if has_left && entry.cluster != *cluster => {
                return Ok(left_out(format!("the source of a migration; the topic is on {}", entry.cluster)));
            }
            Some(entry) => return Ok(self.registered_topic(entry)),
            None if has_left => return Ok(left_out("the source of a migration")),
            None => {}
        }
        if is_internal {
            return Ok(left_out(INTERNAL));
        }
        if has_internal_name(name) && self.patterns.iter().all(|pattern| pattern.as_str() != name) {
            return Ok(left_out(format!("{INTERNAL}; --match {name} registers it")));
        }
        if statistics::is_internal(name) {
            return Ok(left_out(
                "one of ZMS's statistics topics; `zmsctl topic add` makes clients report to it",
            ));
        }
        // The migration may have been recorded in another registry, or in one that was lost.
        if self.brokers.is_closed(&topic).await? {
            return Ok(left_out("closed by a write fence, like the source of a migration"));
        }
        if self.brokers.is_internal(&topic).await? {
            return Ok(left_out(INTERNAL));
        }
        if self.add(self.admin.add_topic(&topic, self.format, cluster, |_| ())).await? {
            if let Some(migrator) = &self.migrator {
                migrator.note_copy(&topic, cluster, &CopyNote::Imported).await.map_err(CommandError::from)?;
            }
            return Ok(Outcome::Added(Vec::new()));
        }
        Ok(self.registered_topic(&self.admin.topic(&topic).await?))
    }

    fn registered_topic(&self, entry: &TopicMeta) -> Outcome {
        if entry.cluster == *self.cluster {
            Outcome::Registered
        } else {
            left_out(format!("registered on cluster {}", entry.cluster))
        }
    }
}
