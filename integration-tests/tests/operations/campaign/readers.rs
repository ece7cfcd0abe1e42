//! The steps that concern the plain groups, and those that run commands under a fault.

use zms_integration_tests::{cli::QUICK, wait::await_that};

use super::Campaign;
use crate::{
    plain_group::{Kind, PlainGroup},
    site::{CLUSTERS, Fault},
    stream::Stream,
    verdicts::Audit,
};

/// Every step reads all partitions, so topics stay narrow.
const MAX_PARTITIONS: usize = 4;

impl Campaign<'_> {
    pub(super) fn audit_of(&self, index: usize, fault: Option<Fault>) -> Audit<'_> {
        Audit { site: self.site, stream: &self.streams[index], group: self.plain_groups.get(&index), fault }
    }

    /// On `RocketMQ` every plain group is a job.
    pub(super) fn start_plain_group(&mut self, index: usize, kind: Kind) {
        let kind = if self.site.is_kafka { kind } else { Kind::Job };
        self.plain_groups.insert(index, PlainGroup::start(self.site, &self.streams[index], kind));
    }

    pub(super) fn restart_plain_groups(&mut self, _: usize) {
        for (index, group) in &mut self.plain_groups {
            group.restart(self.site, &self.streams[*index], self.random.u32(..3) == 0);
        }
    }

    /// Restarts the stream's plain group as its status advises, in one of two calls.
    pub(super) fn maybe_restart_plain_group(&mut self, index: usize) {
        if let Some(group) = self.plain_groups.get_mut(&index).filter(|_| self.random.bool()) {
            group.restart(self.site, &self.streams[index], false);
        }
    }

    /// Migrates a topic whose plain group has followed it so far, and gives the group a record to miss.
    pub(super) fn migrate_plain_group(&mut self, _: usize) {
        let Some(index) = self.movable(|_| true) else { return };
        self.migrate(index);
        self.send(index);
        self.audit_of(index, None).all();
    }

    /// Lets a service follow a migration, and then returns it to the source.
    pub(super) fn migrate_and_roll_back(&mut self, _: usize) {
        let Some(index) = self.movable(|kind| kind == Kind::Service) else { return };
        self.migrate_with_backlog(index);
        // The first restart finishes the source.
        for _ in 0..2 {
            self.plain_groups.get_mut(&index).unwrap().restart(self.site, &self.streams[index], false);
        }
        self.audit_of(index, None).wait();
        self.roll_back(index);
    }

    /// Lets the offsets of a group expire while the source still has records for it.
    pub(super) fn migrate_and_expire(&mut self, _: usize) {
        let Some(index) = self.movable(|kind| kind != Kind::Loader) else { return };
        let source = self.streams[index].cluster;
        self.migrate_with_backlog(index);
        self.expire_offsets_on(index, source);
    }

    fn migrate_with_backlog(&mut self, index: usize) {
        self.streams[index].start();
        self.send(index);
        let Stream { name, cluster, .. } = &self.streams[index];
        let target = CLUSTERS[1 - cluster];
        self.site.attempt(&format!("topic migrate {name} --to {target} --accept-restarts {QUICK}"));
        self.follow_migration(index);
    }

    /// Returns a stream that can migrate now, and has a plain group of a wanted kind on its cluster.
    fn movable(&self, is_wanted: impl Fn(Kind) -> bool) -> Option<usize> {
        let is_movable = |(index, group): &(&usize, &PlainGroup)| {
            let stream = &self.streams[**index];
            is_wanted(group.kind) && group.cluster == stream.cluster && !self.is_cooling_down(stream)
        };
        self.plain_groups.iter().find(is_movable).map(|(index, _)| *index)
    }

    pub(super) fn wait(&mut self, _: usize) {
        self.plain_groups.keys().for_each(|index| self.audit_of(*index, None).wait());
    }

    /// Returns each service that has moved to its former cluster. The brokers would not show a job there.
    pub(super) fn roll_back(&mut self, _: usize) {
        for index in self.plain_groups.keys().copied().collect::<Vec<_>>() {
            let (group, stream) = (self.plain_groups.get_mut(&index).unwrap(), &self.streams[index]);
            let former = 1 - stream.cluster;
            let has_copy = !self.site.logs(&stream.name, former).is_empty()
                && self.bystanders.iter().all(|it| it.topic != stream.name);
            if group.kind == Kind::Service
                && group.is_owed_a_status
                && has_copy
                && group.status(self.site, stream)["state"] == "moved"
            {
                group.run_on(self.site, stream, former);
                self.audit_of(index, None).all();
            }
        }
    }

    pub(super) fn expire_offsets(&mut self, _: usize) {
        for index in self.plain_groups.keys().copied().collect::<Vec<_>>() {
            let clusters = [self.streams[index].cluster, self.plain_groups[&index].cluster];
            let cluster = clusters[self.random.usize(..clusters.len())];
            self.expire_offsets_on(index, cluster);
        }
    }

    /// The offsets of a group that has yet to move expire on one cluster, and the group then runs there.
    /// Once it has moved, Kafka would make it skip records without any migration.
    fn expire_offsets_on(&mut self, index: usize, cluster: usize) {
        let site = self.site;
        let (group, stream) = (&self.plain_groups[&index], &self.streams[index]);
        if !site.is_kafka || !group.is_owed_a_status || group.status(site, stream)["state"] == "moved" {
            return;
        }
        self.send(index);
        self.plain_groups.get_mut(&index).unwrap().lose_offsets(site, cluster);
        self.audit_of(index, None).all();
        self.plain_groups.get_mut(&index).unwrap().run_on(site, &self.streams[index], cluster);
        self.audit_of(index, None).all();
    }

    /// A growth without `--accept-loss` must leave every new record within the reach of the plain group.
    pub(super) fn grow(&mut self, index: usize) {
        let site = self.site;
        let Stream { name, cluster, .. } = &self.streams[index];
        let (name, cluster) = (name.clone(), *cluster);
        let partitions = site.logs(&name, cluster).len() + 1;
        if partitions > MAX_PARTITIONS || !site.is_kafka {
            return;
        }
        let line = format!("topic grow {name} --partitions {partitions} --accept-unordered-clients");
        if site.attempt(&line).code != 0 {
            return;
        }
        let before = self.streams[index].ledger.lock().numbers(|_| true);
        let stream = &mut self.streams[index];
        stream.send(site, 12, false);
        if let Some(group) = self.plain_groups.get(&index).filter(|group| group.cluster == cluster) {
            let skipped = &(&group.unhandled(stream) - &before) - &group.within_reach(site, stream, cluster);
            assert!(skipped.is_empty(), "{} would skip {skipped:?} after the growth", group.name);
        }
    }

    /// Registers the stream's job with an import, and migrates. The migration then waits for the job.
    pub(super) fn import_and_migrate(&mut self, _: usize) {
        let site = self.site;
        let Some(index) = self.movable(|kind| kind == Kind::Job) else { return };
        self.streams[index].start();
        let (stream, group) = (&self.streams[index], self.plain_groups.get_mut(&index).unwrap());
        let Stream { name, cluster, .. } = stream;
        site.done(&format!("cluster import {} --match {name}", CLUSTERS[*cluster]));
        group.read(site, stream);
        let mut command = site.start(&format!("topic migrate {name} --to {} {QUICK}", CLUSTERS[1 - cluster]));
        await_that("the migration has ended", || command.exit_status().is_some());
        let ended = command.wait();
        assert!([0, 5, 33].contains(&ended.code), "{ended:?}");
        let job = group.name.clone();
        self.follow_migration(index);
        self.send(index);
        let audit = self.audit_of(index, None);
        audit.all();
        audit.wait();
        site.done(&format!("group remove {job} --force"));
    }

    /// Asks for verdicts while a broker is slow or silent.
    pub(super) fn impair(&mut self, index: usize) {
        if !self.site.is_kafka {
            return;
        }
        let cluster = self.random.usize(..CLUSTERS.len());
        let broker = self.random.usize(..self.site.replication);
        let fault = if self.random.bool() { Fault::SlowGroup } else { Fault::SilentBroker(cluster, broker) };
        let audit = self.audit_of(index, Some(fault));
        audit.plan();
        audit.all();
        audit.wait();
    }
}
