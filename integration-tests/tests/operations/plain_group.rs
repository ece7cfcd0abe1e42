//! A reader without the SDK, whose owner restarts it on either cluster. It knows what it has handled.

use std::{collections::BTreeSet, time::Duration};

use rdkafka::{
    admin::AdminOptions,
    consumer::{BaseConsumer, Consumer},
};
use serde_json::Value;
use zms_integration_tests::{
    kafka::{admin, client_with},
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::GroupName;
use zms_sdk_client::engine::CommittedOffset;

use crate::{
    ledger::{Entry, Fate},
    site::{CLUSTERS, Site},
    stream::Stream,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Assigns its partitions, and commits offsets that it computes itself. Without an offset it starts at
    /// the end.
    Job,
    /// Reads like a job, and then stays a member of its group.
    Service,
    /// A member that never commits, and needs the whole log at each start.
    Loader,
}

pub(crate) struct PlainGroup {
    pub(crate) name: GroupName,
    pub(crate) kind: Kind,
    /// The cluster in its settings.
    pub(crate) cluster: usize,
    /// A migration has had to hand it over, and no operator has dismissed it since.
    pub(crate) is_owed_a_status: bool,
    /// The messages that it has read, or whose loss an operator has accepted.
    done: BTreeSet<u64>,
    member: Option<BaseConsumer>,
}

impl PlainGroup {
    /// Starts behind the messages that exist.
    pub(crate) fn start(site: &Site, stream: &Stream, kind: Kind) -> Self {
        let mut group = Self {
            name: format!("job-{}", stream.name).parse().unwrap(),
            kind,
            cluster: stream.cluster,
            is_owed_a_status: false,
            done: stream.ledger.lock().numbers(|_| true),
            member: None,
        };
        group.run_on(site, stream, stream.cluster);
        group
    }

    /// Restarts on the cluster that its status names. A hasty owner restarts it on the topic's cluster.
    pub(crate) fn restart(&mut self, site: &Site, stream: &Stream, is_hasty: bool) {
        let topic = site.done(&format!("migrate status {}", stream.name)).json();
        let status = self.row_in(&topic["plainGroups"]);
        let advised = CLUSTERS.iter().position(|name| status["restart"]["cluster"] == *name);
        // A running migration would resolve some of the states by itself.
        let remedy = status["remedy"].as_str().filter(|_| topic["phase"] == "idle").unwrap_or_default();
        site.log(&format!("  {} is {}", self.name, status["state"]));
        // A loader cannot finish a cluster, because it never commits.
        let can_follow = advised.is_some() && self.kind != Kind::Loader;
        if !is_hasty && !can_follow && remedy.contains("migrate dismiss") {
            self.dismiss(site, stream);
        } else if !is_hasty && remedy.contains("migrate resume") {
            site.start(&format!("migrate resume {} --verify-timeout 1s", stream.name)).wait();
        } else {
            let cluster = if is_hasty { stream.cluster } else { advised.unwrap_or(self.cluster) };
            self.run_on(site, stream, cluster);
        }
    }

    /// Gives up what it has missed, and continues on the topic's cluster.
    fn dismiss(&mut self, site: &Site, stream: &Stream) {
        self.stop();
        site.done(&format!("migrate dismiss {} {}", stream.name, self.name));
        self.done = stream.ledger.lock().numbers(|_| true);
        self.is_owed_a_status = false;
        self.run_on(site, stream, stream.cluster);
    }

    pub(crate) fn run_on(&mut self, site: &Site, stream: &Stream, cluster: usize) {
        site.log(&format!("  {}, a {:?}, runs on {}", self.name, self.kind, CLUSTERS[cluster]));
        self.stop();
        self.cluster = cluster;
        if site.logs(&stream.name, cluster).is_empty() {
            return site.log("    the topic has been retired there");
        }
        self.read(site, stream);
        if self.kind != Kind::Job {
            let settings = [
                ("group.id", self.name.as_str()),
                ("enable.auto.commit", "false"),
                ("max.poll.interval.ms", "86400000"),
            ];
            let member: BaseConsumer = client_with(site.kafka(cluster), &settings).create().unwrap();
            member.subscribe(&[&stream.name]).unwrap();
            await_that("the plain group has its partitions", || {
                member.poll(Duration::from_millis(50));
                member.assignment().unwrap().count() > 0
            });
            self.member = Some(member);
        }
    }

    pub(crate) fn stop(&mut self) {
        self.member = None;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.member.is_some()
    }

    /// Reads its cluster to the end.
    pub(crate) fn read(&mut self, site: &Site, stream: &Stream) {
        let logs = site.logs(&stream.name, self.cluster);
        let found = self.within_reach(site, stream, self.cluster);
        if self.kind == Kind::Loader {
            let hidden = &self.table(site, stream, self.cluster, false) - &found;
            assert!(hidden.is_empty(), "the loader {} starts behind {hidden:?}", self.name);
        } else {
            let ends = (0..).zip(logs).map(|(partition, log)| CommittedOffset {
                partition,
                offset: log.high,
                metadata: String::new(),
            });
            let topic = stream.name.parse().unwrap();
            let ends: Vec<_> = ends.collect();
            site.admins[self.cluster].set_positions(&self.name, &topic, &ends, TIMEOUT).unwrap();
        }
        self.done.extend(found);
    }

    /// Returns the messages that it would receive if it started on `cluster` now.
    pub(crate) fn within_reach(&self, site: &Site, stream: &Stream, cluster: usize) -> BTreeSet<u64> {
        if site.logs(&stream.name, cluster).is_empty() {
            return BTreeSet::new();
        }
        if self.kind == Kind::Loader {
            return self.table(site, stream, cluster, true);
        }
        let commits = self.commits(site, stream, cluster);
        stream.ledger.lock().numbers(|it| {
            let is_before = |commit: &CommittedOffset| {
                usize::try_from(commit.partition) == Ok(it.partition) && commit.offset <= it.offset
            };
            it.cluster == cluster && commits.iter().any(is_before)
        })
    }

    /// Returns the messages in a log, including copied ones.
    fn table(&self, site: &Site, stream: &Stream, cluster: usize, obeys_commits: bool) -> BTreeSet<u64> {
        let commits = if obeys_commits { self.commits(site, stream, cluster) } else { Vec::new() };
        let mut records = site.read_log(&stream.name, cluster).unwrap();
        records.retain(|record| {
            !commits
                .iter()
                .any(|commit| commit.partition == record.partition && commit.offset > record.offset)
        });
        records.iter().map(|record| record.payload.parse().unwrap()).collect()
    }

    fn commits(&self, site: &Site, stream: &Stream, cluster: usize) -> Vec<CommittedOffset> {
        site.admins[cluster].committed(&self.name, &stream.name.parse().unwrap(), TIMEOUT).unwrap()
    }

    /// Stops it, and has the brokers of `cluster` drop its offsets as they do when those expire.
    pub(crate) fn lose_offsets(&mut self, site: &Site, cluster: usize) {
        site.log(&format!("  the offsets of {} expire on {}", self.name, CLUSTERS[cluster]));
        self.stop();
        let admin = admin(site.kafka(cluster));
        // The group may not exist there.
        block_on(admin.delete_groups(&[self.name.as_str()], &AdminOptions::new())).unwrap();
    }

    pub(crate) fn unhandled(&self, stream: &Stream) -> BTreeSet<u64> {
        &stream.ledger.lock().numbers(|_| true) - &self.done
    }

    /// Returns its row in the topic's status, or null.
    pub(crate) fn status(&self, site: &Site, stream: &Stream) -> Value {
        self.row_in(&site.done(&format!("migrate status {}", stream.name)).json()["plainGroups"])
    }

    pub(crate) fn row_in(&self, rows: &Value) -> Value {
        let mut rows = rows.as_array().into_iter().flatten();
        rows.find(|row| row["group"] == self.name.as_str()).cloned().unwrap_or_default()
    }

    /// Returns its unread messages whose records are gone.
    pub(crate) fn lost(&self, site: &Site, stream: &Stream) -> BTreeSet<u64> {
        let lost_on = |cluster| {
            let is_lost = stream.loss_on(site, cluster);
            stream.ledger.lock().numbers(|it| is_lost(&Entry { fate: Fate::Unread, ..*it }))
        };
        let lost = (0..CLUSTERS.len()).flat_map(lost_on).filter(|number| !self.done.contains(number));
        let lost: BTreeSet<_> = lost.collect();
        if self.kind == Kind::Loader && !lost.is_empty() {
            // A loader can use their copies.
            return &lost - &self.within_reach(site, stream, stream.cluster);
        }
        lost
    }

    /// Asserts that a command has stated the group's losses, and forgives them.
    pub(crate) fn accept_losses(&mut self, site: &Site, stream: &Stream, stated: &Value) {
        let rows = stated.as_array().into_iter().flatten();
        let own = rows.filter(|it| it["group"] == self.name.as_str());
        let stated: u64 = own.map(|it| it["count"].as_u64().unwrap()).sum();
        let lost = self.lost(site, stream);
        // A loader has no offsets from which a command could count, unless a migration has remembered it.
        let is_countable = self.kind != Kind::Loader || self.is_owed_a_status;
        assert!(
            !is_countable || lost.len() as u64 <= stated,
            "{} has lost {lost:?}, and {stated} were stated",
            self.name
        );
        self.done.extend(lost);
    }
}
