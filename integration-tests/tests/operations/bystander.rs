//! Another team's topics, which none of our commands may change.

use std::collections::BTreeMap;

use zms_integration_tests::wait::TIMEOUT;
use zms_sdk_client::engine::LogRange;

use crate::site::{CLUSTERS, Site};

/// A topic with records. Its reader has a group, or keeps its own offsets.
pub(crate) struct Bystander {
    pub(crate) topic: String,
    cluster: usize,
    has_group: bool,
    state: State,
}

#[derive(Debug, Default, PartialEq)]
struct State {
    logs: Vec<LogRange>,
    settings: BTreeMap<String, String>,
    committed: BTreeMap<i32, i64>,
}

impl Bystander {
    pub(crate) fn create(site: &Site, topic: &str, cluster: usize, partitions: u32, has_group: bool) -> Self {
        let name = CLUSTERS[cluster];
        site.log(&format!("  another team creates {topic} on {name}, with a group: {has_group}"));
        let run = |line: String| site.other_team.run_line(&format!("{line} --wait 60s")).expect(0);
        run(format!("topic create {topic} --cluster {name} --partitions {partitions} --register"));
        run(format!("produce {topic} theirs --count 5"));
        if has_group {
            run(format!("group add their-{topic} --topic {topic}"));
            run(format!("group reset-offsets their-{topic} --to latest"));
        }
        let mut bystander = Self { topic: topic.to_owned(), cluster, has_group, state: State::default() };
        bystander.state = bystander.read(site);
        bystander
    }

    pub(crate) fn delete(self, site: &Site) {
        let topic = self.topic;
        site.log(&format!("  another team deletes {topic}"));
        if self.has_group {
            site.other_team.run_line(&format!("group remove their-{topic}")).expect(0);
        }
        site.other_team.run_line(&format!("topic delete {topic} --yes --wait 60s")).expect(0);
    }

    pub(crate) fn assert_unchanged(&self, site: &Site) {
        assert_eq!(self.read(site), self.state, "another team's topic {} has changed", self.topic);
    }

    fn read(&self, site: &Site) -> State {
        let logs = site.logs(&self.topic, self.cluster);
        assert!(!logs.is_empty(), "another team's topic {} was deleted", self.topic);
        let admin = &site.admins[self.cluster];
        let topic = self.topic.parse().unwrap();
        let mut committed = BTreeMap::new();
        if self.has_group {
            let offsets =
                admin.committed(&format!("their-{topic}").parse().unwrap(), &topic, TIMEOUT).unwrap();
            committed.extend(offsets.iter().map(|it| (it.partition, it.offset)));
        }
        State { logs, settings: admin.topic_settings(&topic, TIMEOUT).unwrap(), committed }
    }
}
