//! Finds the clusters of a pool that are nearly full.

use zms_core::{placement::NEARLY_FULL, zmsctl};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::{
    context::Context,
    ops::placement::{self, LoadRow, percent},
    text::plural,
};

pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    match placement::all_rows(context, |_, cluster| snapshot.scope.clusters.contains(cluster.as_str())).await
    {
        Ok(rows) => rows.iter().filter_map(finding).collect(),
        Err(error) => {
            vec![unknown(Subject::registry(), format!("the load of the pools is unknown: {error}"))]
        }
    }
}

fn finding(row: &LoadRow) -> Option<Finding> {
    let subject = Subject::new("cluster", &row.cluster);
    let Some(load) = row.load else {
        return Some(unknown(subject, row.problem.clone().unwrap_or_default()).without_reading(&row.cluster));
    };
    let rate = row.peak_rate?;
    let traffic = row
        .max_rate
        .map(|limit| format!(", and a peak of {rate} of {} per second", plural(limit, "message")));
    let found = format!(
        "has a load of {load}%: {} of {}{}",
        row.replicas?,
        plural(row.max_replicas?, "replica"),
        traffic.unwrap_or_default()
    );
    let retire = match row.former? {
        0 => String::new(),
        former => format!("; with --retire it frees up to {}", plural(former, "replica")),
    };
    let pool = row.pool.as_deref()?;
    (load >= percent(NEARLY_FULL)).then(|| {
        Finding::warning(subject, found).means("at 100% no topic is placed on it any more").action(format!(
            "add a cluster to the pool, or run `{}`{retire}",
            zmsctl!("pool rebalance {} --plan", pool)
        ))
    })
}

fn unknown(subject: Subject, found: String) -> Finding {
    Finding::warning(subject, found)
        .means("no topic is placed on a cluster whose load is unknown")
        .action("fix the cause and run this again")
}
