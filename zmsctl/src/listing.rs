//! The filters of `topic list` and `group list`, and the numbers that they read from the brokers.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Add,
};

use clap::Args;
use zms_sdk_client::ClusterName;
use zms_sdk_operator::admin::Entry;

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::{offset_reader::OffsetReader, target::Target},
        problem::Problem,
    },
    output::print::note,
    pattern,
    text::first_few,
};

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Only the names that match, with the wildcards *, ? and [a-z].
    pattern: Option<String>,
    /// Only the entries on this cluster.
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Read only the registry, and leave the brokers' numbers unknown.
    #[arg(long)]
    pub(crate) no_broker_checks: bool,
}

impl ListArgs {
    /// An unreadable entry may be on any cluster, so it stays in the list.
    pub(crate) fn select<M>(
        &self,
        mut entries: Vec<Entry<M>>,
        is_on: impl Fn(&M, &ClusterName) -> bool,
    ) -> Vec<Entry<M>> {
        if let Some(pattern) = &self.pattern {
            entries = pattern::matching(pattern, entries);
        }
        entries.retain(|entry| match (&entry.meta, &self.cluster) {
            (Ok(Some(meta)), Some(cluster)) => is_on(meta, cluster),
            _ => true,
        });
        entries
    }

    /// Returns the sum of `read`'s results for each name. Leaves out those that cannot be read, and warns
    /// once for each cluster.
    pub(crate) async fn count<T: Copy + Default + Add<Output = T>>(
        &self,
        context: &Context,
        what: &str,
        targets: &[Target],
        read: impl AsyncFnOnce(&OffsetReader) -> Vec<Result<T, Problem>>,
    ) -> Result<HashMap<String, T>, CommandError> {
        let mut counts = HashMap::new();
        if self.no_broker_checks {
            return Ok(counts);
        }
        let brokers = OffsetReader::new(context.admin().await?, context.timeout());
        let mut unknown = BTreeMap::<_, (String, Vec<&str>)>::new();
        for (target, count) in targets.iter().zip(read(&brokers).await) {
            match count {
                Ok(count) => {
                    let sum: &mut T = counts.entry(target.name().to_owned()).or_default();
                    *sum = *sum + count;
                }
                Err(error) => {
                    let (_, names) = unknown.entry(target.cluster()).or_insert((error.message, Vec::new()));
                    names.push(target.name());
                }
            }
        }
        for (reason, mut names) in unknown.into_values() {
            names.dedup();
            note(&format!("warning: the {what} of {} are unknown: {reason}", first_few(&names)));
            for name in names {
                counts.remove(name);
            }
        }
        Ok(counts)
    }
}
