//! Finds the clusters of a pool that are nearly full.

use serde_json::Value;
use zms_core::placement::NEARLY_FULL;

use super::{finding::Finding, snapshot::RegistrySnapshot};
use crate::{
    context::Context,
    ops::{
        placement::{self, percent},
        problem::PROBLEM,
    },
};

pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    match placement::all_rows(context, |_, cluster| snapshot.scope.clusters.contains(cluster.as_str())).await
    {
        Ok(rows) => rows.iter().filter_map(finding).collect(),
        Err(error) => {
            vec![unknown("registry".to_owned(), format!("the load of the pools is unknown: {error}"))]
        }
    }
}

fn finding(row: &Value) -> Option<Finding> {
    let [pool, cluster, replicas, max_replicas, rate, former] =
        ["pool", "cluster", "replicas", "maxReplicas", "peakRate", "former"].map(|key| text(&row[key]));
    let subject = format!("cluster {cluster}");
    let Some(load) = row["load"].as_f64() else {
        return Some(unknown(subject, text(&row[PROBLEM])).without_reading(&cluster));
    };
    let traffic =
        row["maxRate"].as_u64().map(|limit| format!(", and a peak of {rate} of {limit} messages per second"));
    let found = format!(
        "has a load of {load}%: {replicas} of {max_replicas} replicas{}",
        traffic.unwrap_or_default()
    );
    let retire = if row["former"] == 0 {
        String::new()
    } else {
        format!("; with --retire it frees {former} replicas")
    };
    (load >= percent(NEARLY_FULL)).then(|| {
        Finding::warning(subject, found).means("at 100% no topic is placed on it any more").action(format!(
            "add a cluster to the pool, or run `zmsctl pool rebalance {pool} --plan`{retire}"
        ))
    })
}

fn unknown(subject: String, found: String) -> Finding {
    Finding::warning(subject, found)
        .means("no topic is placed on a cluster whose load is unknown")
        .action("fix the cause and run this again")
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
