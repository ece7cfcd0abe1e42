//! The fixture for tests that need a pool whose load no other test changes.

use std::{fmt::Write as _, thread};

use serde_json::Value;

use super::Operator;
use crate::{
    deployment::Deployment,
    services::{KafkaBuilder, KafkaCluster},
};

/// The clusters `a`, `b` and `c` in the pool `main`. Their brokers create no missing topics.
pub struct Pool {
    /// The clusters, in the order of their names.
    pub clusters: [KafkaCluster; 3],
    /// Runs commands on the pool's registry.
    pub fixture: Deployment,
}

impl Pool {
    /// Starts the clusters. `limits` are options of `cluster add`.
    pub fn start(builders: [KafkaBuilder; 3], limits: &str) -> Self {
        let starting =
            builders.map(|it| thread::spawn(|| it.property("auto.create.topics.enable", "false").start()));
        let clusters = starting.map(|cluster| cluster.join().unwrap().unwrap());
        let fixture = Deployment::of(Operator::new());
        for (name, cluster) in ["a", "b", "c"].iter().zip(&clusters) {
            fixture.done(&format!(
                "cluster add {name} --bootstrap {} --pool main {limits}",
                cluster.bootstrap()
            ));
        }
        Self { clusters, fixture }
    }

    /// Creates and registers topics on `a`. `table` has further lines for each in the file of `apply`.
    pub fn create_on_a(&self, topics: &[String], table: &str) {
        let mut file = String::new();
        for topic in topics {
            writeln!(file, "[topics.{topic}]\ncluster = 'a'\n{table}").unwrap();
        }
        self.fixture.operator.feed(&["apply", "-", "--wait", "60s"], &file).expect(0);
    }

    /// Returns one column of `pool show`.
    pub fn column(&self, key: &str) -> [f64; 3] {
        let rows: Value = self.fixture.run("pool show main -o json").expect(0).json();
        [0, 1, 2].map(|cluster| rows[cluster][key].as_f64().unwrap())
    }

    /// Returns the cluster in a topic's entry.
    pub fn cluster_of(&self, topic: &str) -> String {
        let shown =
            self.fixture.run(&format!("topic list {topic} --no-broker-checks -o json")).expect(0).json();
        shown[0]["cluster"].as_str().unwrap().to_owned()
    }
}
