//! A job without the SDK, whose owner restarts it on either cluster.

use std::collections::BTreeSet;

use serde_json::Value;
use zms_integration_tests::wait::TIMEOUT;
use zms_sdk::{GroupName, spi::CommittedOffset};

use crate::{
    ledger::{Entry, Fate},
    site::{CLUSTERS, Site},
    stream::Stream,
};

pub(crate) struct PlainGroup {
    name: GroupName,
    pub(crate) cluster: usize,
    /// The messages that it has read, or whose loss an operator has accepted.
    done: BTreeSet<u64>,
}

impl PlainGroup {
    /// Starts behind the messages that exist.
    pub(crate) fn start(site: &Site, stream: &Stream) -> Self {
        let name = format!("job-{}", stream.name).parse().unwrap();
        let mut group = Self { name, cluster: stream.cluster, done: stream.ledger.lock().numbers(|_| true) };
        group.run(site, stream);
        group
    }

    /// Restarts on the cluster that its status names. A hasty owner restarts it on the topic's cluster.
    pub(crate) fn restart(&mut self, site: &Site, stream: &Stream, is_hasty: bool) {
        let status = self.status(site, stream);
        let advised = CLUSTERS.iter().position(|name| status["restart"]["cluster"] == *name);
        if status["state"] == "missed" && advised.is_none() {
            site.done(&format!("migrate dismiss {} {}", stream.name, self.name));
            self.done = stream.ledger.lock().numbers(|_| true);
            self.cluster = stream.cluster;
        } else {
            self.cluster = if is_hasty { stream.cluster } else { advised.unwrap_or(self.cluster) };
        }
        site.log(&format!("  {} is {}, and runs on {}", self.name, status["state"], CLUSTERS[self.cluster]));
        self.run(site, stream);
        let was_ready = status["state"] == "ready" && advised == Some(self.cluster);
        if was_ready || self.status(site, stream)["state"] == "moved" {
            let missed = &stream.ledger.lock().numbers(|_| true) - &self.done;
            assert!(missed.is_empty(), "{} has missed {missed:?}, and was {status:#}", self.name);
        }
    }

    /// Reads to the end. Without an offset it starts there, as a consumer does by default.
    fn run(&mut self, site: &Site, stream: &Stream) {
        let admin = &site.admins[self.cluster];
        let topic = stream.name.parse().unwrap();
        let logs = site.logs(&stream.name, self.cluster);
        for commit in admin.committed(&self.name, &topic, TIMEOUT).unwrap() {
            let partition = usize::try_from(commit.partition).unwrap();
            let is_next = |it: &Entry| {
                it.cluster == self.cluster && it.partition == partition && it.offset >= commit.offset
            };
            self.done.extend(stream.ledger.lock().numbers(is_next));
        }
        let ends = (0..).zip(logs).map(|(partition, log)| CommittedOffset {
            partition,
            offset: log.high,
            metadata: String::new(),
        });
        admin.set_positions(&self.name, &topic, &ends.collect::<Vec<_>>(), TIMEOUT).unwrap();
    }

    fn status(&self, site: &Site, stream: &Stream) -> Value {
        let status = site.done(&format!("migrate status {}", stream.name)).json();
        let mut rows = status["plainGroups"].as_array().into_iter().flatten();
        rows.find(|row| row["group"] == self.name.as_str()).cloned().unwrap_or_default()
    }

    /// Returns its unread messages whose records are gone.
    pub(crate) fn lost(&self, site: &Site, stream: &Stream) -> BTreeSet<u64> {
        let lost_on = |cluster| {
            let is_lost = stream.loss_on(site, cluster);
            stream.ledger.lock().numbers(|it| is_lost(&Entry { fate: Fate::Unread, ..*it }))
        };
        (0..CLUSTERS.len()).flat_map(lost_on).filter(|number| !self.done.contains(number)).collect()
    }

    /// Asserts that a command has stated the group's losses, and forgives them.
    pub(crate) fn accept_losses(&mut self, site: &Site, stream: &Stream, stated: &Value) {
        let own = stated.as_array().into_iter().flatten().filter(|it| it["group"] == self.name.as_str());
        let stated: u64 = own.map(|it| it["count"].as_u64().unwrap()).sum();
        let lost = self.lost(site, stream);
        assert!(lost.len() as u64 <= stated, "{} has lost {lost:?}, and {stated} were stated", self.name);
        self.done.extend(lost);
    }
}
