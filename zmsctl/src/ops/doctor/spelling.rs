//! Misspelled keys and encoding mistakes in entries.

use zms_core::metadata::{ClusterMeta, GroupMeta, MetaWarning, TopicMeta};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};

pub(super) fn check(snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut report = |kind: &str, name: &str, warnings: Option<Vec<MetaWarning>>| {
        findings.extend(warnings.into_iter().flatten().map(|warning| finding(kind, name, &warning)));
    };
    for name in &snapshot.scope.clusters {
        report("cluster", name, snapshot.cluster(name).map(ClusterMeta::warnings));
    }
    for name in &snapshot.scope.topics {
        report("topic", name, snapshot.topic(name).map(TopicMeta::warnings));
    }
    for name in &snapshot.scope.groups {
        report("group", name, snapshot.group(name).map(GroupMeta::warnings));
    }
    findings
}

fn finding(kind: &str, name: &str, warning: &MetaWarning) -> Finding {
    let finding = Finding::warning(Subject::new(kind, &name), warning.to_string());
    match warning {
        MetaWarning::ByteOrderMark => {
            finding.means("Java clients ignore the first key, or cannot read the entry").action(format!(
                "save the node without the mark; any change with `zmsctl {kind} set` removes it too"
            ))
        }
        MetaWarning::InvalidUtf8 => finding
            .means("clients of this SDK read the invalid bytes as U+FFFD")
            .action("write characters outside ASCII as \\uXXXX escapes, which Java clients read too"),
        _ => finding
            .means("clients ignore the key, so its value has no effect")
            .action("correct or remove the key in the node"),
    }
}
