//! Shows the loads of a pool, and the choice of a cluster.

use serde_json::json;
use zms_sdk_client::ClusterName;

use super::{print::note, view::list};
use crate::{
    context::Output,
    error::CommandError,
    ops::placement::{Choice, LoadRow},
};

const COLUMNS: &[&str] = &[
    "pool",
    "cluster",
    "topics",
    "replicas",
    "former",
    "maxReplicas",
    "peakRate",
    "maxRate",
    "load",
    "headroom",
];

/// Renders a table with one row for each cluster.
pub(crate) fn loads(rows: &[LoadRow]) -> String {
    list(COLUMNS, &rows.iter().map(|row| json!(row)).collect::<Vec<_>>())
}

impl Choice {
    /// Prints each candidate with its reason, and returns the chosen one. `role` says what it is chosen as.
    pub(crate) fn announce(&self, role: &str, output: Output) -> Result<ClusterName, CommandError> {
        let cluster = self.cluster()?;
        note(&match output {
            Output::Table => {
                format!("choosing {role} from pool {}:\n  {}", self.pool, self.lines().join("\n  "))
            }
            Output::Json => {
                json!({ "choosing": role, "pool": self.pool, "candidates": self.value() }).to_string()
            }
        });
        Ok(cluster.clone())
    }
}
