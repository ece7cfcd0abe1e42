//! The server releases that tests and `./dev services up` run unless they select an older one.

use std::env;

/// A server's default release, which an environment variable can replace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Current {
    variable: &'static str,
    pinned: &'static str,
}

pub(super) const KAFKA: Current = Current { variable: "ZMS_TEST_KAFKA", pinned: "4.4.0" };
pub(super) const ROCKETMQ: Current = Current { variable: "ZMS_TEST_ROCKETMQ", pinned: "5.5.1" };
pub(super) const ZOOKEEPER: Current = Current { variable: "ZMS_TEST_ZOOKEEPER", pinned: "3.9.6" };

impl Current {
    /// Returns the release's version, as Maven knows it.
    pub(super) fn version(self) -> String {
        env::var(self.variable).unwrap_or_else(|_| self.pinned.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_images_have_the_pinned_releases() {
        let compose = include_str!("../../../docker-compose.yml");
        let ensemble = include_str!("../../../deploy/kubernetes/zookeeper/ensemble.yaml");
        for (file, image, server) in [
            (compose, "apache/kafka", KAFKA),
            (compose, "apache/rocketmq", ROCKETMQ),
            (compose, "zookeeper", ZOOKEEPER),
            (ensemble, "zookeeper", ZOOKEEPER),
        ] {
            let prefix = format!("image: {image}:");
            let mut tags: Vec<_> =
                file.lines().filter_map(|line| line.trim().strip_prefix(&prefix)).collect();
            tags.dedup();
            assert_eq!(tags, [server.pinned], "{image}");
        }
    }
}
