//! What the README says to paste.

use std::process::Stdio;

use zms_integration_tests::{
    documents::scripts,
    services::{KafkaCluster, Shared, require_services},
};

use crate::operator::{Ended, Operator, end};

/// An operator's shell, with the variables that `./dev services up` sets.
pub(crate) struct Shell<'a> {
    pub(crate) operator: &'a Operator,
    pub(crate) clusters: [&'a KafkaCluster; 2],
    /// Runs before each script.
    pub(crate) prelude: &'a str,
}

impl Shell<'_> {
    /// Sets up the README's topics, and migrates one of them under `zmsctl verify`.
    pub(crate) fn follow_readme(&self) {
        let all = scripts("README.md");
        let script = |command| all.iter().find(|script| script.contains(command)).expect(command);
        let (prepare, migrate) = (script("zmsctl cluster add"), script("zmsctl topic migrate"));
        let prepared = self.paste(prepare).expect(0);
        assert_eq!(said(&prepared, "verdict"), "clean", "{prepared:?}");
        assert!(
            !prepared.stderr.contains("warning") && !prepared.stderr.contains("statistic"),
            "{prepared:?}"
        );
        let moved = self.paste(migrate).expect(0);
        assert_eq!((said(&moved, "verdict"), said(&moved, "clusters")), ("clean", "a,b"), "{moved:?}");
        assert_eq!(self.operator.json(&["topic", "show", "smoke", "-o", "json"])["cluster"], "b");
    }

    /// Runs a script's commands; servers and services are the test's own affair.
    pub(crate) fn paste(&self, script: &str) -> Ended {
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
        end(shell.stdin(Stdio::null()).spawn().unwrap())
    }
}

/// What `zmsctl verify` says of something.
fn said<'a>(ended: &'a Ended, name: &str) -> &'a str {
    ended.stdout.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim()
}

#[test]
fn every_line_can_be_pasted() {
    if !require_services() {
        return;
    }
    let operator = Operator::new();
    Shell { operator: &operator, clusters: [Shared::get().a(), Shared::get().b()], prelude: "" }
        .follow_readme();
}
