//! The steps that take the registry back to before a migration and a retirement.

use std::fs;

use zms_integration_tests::wait::await_that;

use super::Campaign;
use crate::{site::CLUSTERS, stream::Stream};

impl Campaign<'_> {
    pub(super) fn restore_volume(&mut self, index: usize) {
        let zookeeper = &self.site.zookeeper;
        let backup = zookeeper.back_up().unwrap();
        self.lose_changes(index, || zookeeper.restore(Some(&backup)).unwrap());
    }

    pub(super) fn restore_export(&mut self, index: usize) {
        // An export does not say that a topic was only imported, so a rebalance could then move it.
        if self.bystanders.iter().any(|it| it.topic.starts_with("state")) {
            return self.restore_volume(index);
        }
        let (site, file) = (self.site, tempfile::NamedTempFile::new().unwrap());
        fs::write(&file, site.operator.done(&["export"])).unwrap();
        self.lose_changes(index, || {
            site.zookeeper.restore(None).unwrap();
            site.done(&format!("apply {} --no-broker-checks", file.path().display()));
        });
    }

    fn lose_changes(&mut self, index: usize, restore: impl FnOnce()) {
        let site = self.site;
        // Only the registry knows of a plain group that has no offsets, so its migration must be in the backup.
        if !self.plain_groups.contains_key(&index) {
            self.migrate(index);
            let stream = &self.streams[index];
            site.attempt(&format!(
                "topic retire {} --cluster {} --yes",
                stream.name,
                CLUSTERS[1 - stream.cluster]
            ));
        }
        let reconnects: Vec<u64> = self.streams.iter().map(Stream::reconnects).collect();
        site.log("  the registry goes back to its backup");
        restore();
        for (stream, before) in self.streams.iter().zip(reconnects) {
            await_that("the service has reconnected", || stream.reconnects() > before);
        }
        (0..self.streams.len()).for_each(|index| self.send(index));
        let report = site.start("doctor --repair --yes").wait().json();
        for step in report["topics"].as_array().unwrap().iter().filter(|step| !step["problem"].is_null()) {
            // Another team's topic without a running reader looks like the target of a lost migration.
            let stream = self.streams.iter().find(|stream| step["topic"] == *stream.name);
            let stream = stream.filter(|it| self.bystanders.iter().any(|other| other.topic == it.name));
            let Stream { name, cluster, .. } = stream.unwrap_or_else(|| panic!("not repaired: {step}"));
            site.done(&format!("doctor --repair --topic {name} --to {} --yes", CLUSTERS[*cluster]));
        }
        for stream in &self.streams {
            assert_eq!(site.cluster_of(&stream.name), stream.cluster, "the cluster of {}", stream.name);
        }
        assert_eq!(site.done("migrate status").json(), serde_json::json!([]));
    }
}
