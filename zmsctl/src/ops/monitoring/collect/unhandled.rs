//! Counts the waiting retries and the dead letters of all groups.

use std::collections::BTreeMap;

use super::{Collectors, Schedule};
use crate::{
    error::CommandError,
    ops::{
        backlog::failures::{self, Counter},
        monitoring::store::{
            ClusterState::{Down, Failing},
            GroupFailures,
        },
    },
};

impl Collectors {
    pub(super) async fn count_unhandled(&self) {
        // In a large registry, the count would delay the first list of topics.
        self.store.traffic.first_round().await;
        let mut counter = None;
        let round = async || Box::pin(self.unhandled(&mut counter)).await;
        self.repeat(&self.store.unhandled, Schedule::UNHANDLED, round).await;
    }

    async fn unhandled(
        &self,
        counter: &mut Option<Counter>,
    ) -> Result<BTreeMap<String, GroupFailures>, CommandError> {
        let groups = failures::readable(&self.admin().await?.groups().await?);
        // The first count does not wait for a second probe.
        let skipped: &[_] = if counter.is_none() { &[Down, Failing] } else { &[Down] };
        let counter = match counter {
            Some(counter) => counter,
            None => counter.insert(Counter::new(&self.context).await?),
        };
        counter.skip(self.clusters_in(skipped));
        let figures = counter.count(&self.context, &groups).await;
        let rows = groups.into_iter().zip(figures);
        Ok(rows
            .map(|((name, group), it)| (name.to_string(), GroupFailures::new(&group.cluster, it)))
            .collect())
    }
}
