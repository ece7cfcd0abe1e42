//! Runs the scripts of the manual as an operator pastes them.

use super::Operator;
use crate::{
    child::{Background, Exited},
    documents::scripts,
    services::KafkaCluster,
};

/// An operator's shell, with the variables that `./dev services up` sets.
pub struct Shell<'a> {
    /// The operator whose registry the scripts use.
    pub operator: &'a Operator,
    /// The clusters in `ZMS_KAFKA_A` and `ZMS_KAFKA_B`.
    pub clusters: [&'a KafkaCluster; 2],
    /// Runs before each script.
    pub prelude: &'a str,
}

impl Shell<'_> {
    /// Sets up the guide's topics, and migrates one of them under `zmsctl verify`.
    pub fn follow_guide(&self) {
        let all = scripts("docs/getting-started.md");
        let script = |command| all.iter().find(|script| script.contains(command)).expect(command);
        let (prepare, migrate) = (script("zmsctl cluster add"), script("zmsctl topic migrate"));
        let prepared = self.paste(prepare).expect(0);
        assert_eq!(report_field(&prepared, "verdict"), "clean", "{prepared:?}");
        assert!(
            !prepared.stderr.contains("warning") && !prepared.stderr.contains("statistic"),
            "{prepared:?}"
        );
        let moved = self.paste(migrate).expect(0);
        assert_eq!(
            (report_field(&moved, "verdict"), report_field(&moved, "clusters")),
            ("clean", "a,b"),
            "{moved:?}"
        );
        assert_eq!(self.operator.json(&["topic", "show", "smoke", "-o", "json"])["cluster"], "b");
    }

    /// Runs a script, without the lines that start servers and services.
    pub fn paste(&self, script: &str) -> Exited {
        let others = ["./dev ", "eval ", "cargo "];
        let lines = self
            .prelude
            .lines()
            .chain(script.lines())
            .filter(|line| !others.iter().any(|other| line.starts_with(other)));
        let mut shell = self.operator.shell(&lines.collect::<Vec<_>>().join("\n"));
        for (name, cluster) in ["ZMS_KAFKA_A", "ZMS_KAFKA_B"].into_iter().zip(self.clusters) {
            shell.env(name, cluster.bootstrap());
        }
        Background::start(&mut shell).wait()
    }
}

/// Returns a field of the report of `zmsctl verify`.
fn report_field<'a>(ended: &'a Exited, name: &str) -> &'a str {
    ended.stdout.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim()
}
