//! `zmsctl cluster remove`.

use serde_json::json;
use zms_sdk_client::ClusterName;
use zms_sdk_operator::admin::{Admin, AdminError, Safety};

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        failure_topics::links::loss::Losses,
        inventory::{Inventory, remainder::Remainder},
        migration::drain_job::{DrainJob, DrainStatus},
    },
    output::{
        print::note,
        view::{View, fields},
        warnings,
    },
    text::{
        fold::{LINE_OF_NAMES, names_within},
        plural,
    },
    wrap,
};

pub(super) async fn run(context: &Context, name: &ClusterName, safety: Safety) -> Result<View, CommandError> {
    let admin = context.admin().await?;
    // These come first, because the other refusals advise --force, which does not override them.
    admin.refuse_if_migrating(name).await?;
    refuse_if_draining(&admin, name).await?;
    let (losses, unread) = Box::pin(Losses::of_cluster_removal(context, name)).await?;
    warnings::accept_losses(losses, safety)?;
    let inventory = Inventory::new(context).await?;
    let remainder = Box::pin(inventory.remainder(name)).await;
    admin.remove_cluster(name, safety).await?;
    for drain in DrainStatus::read_all(&admin)
        .await?
        .iter()
        .filter(|drain| drain.job.to.as_deref() == Some(name.as_str()))
    {
        DrainJob::delete(&**admin.registry(), &drain.cluster.parse()?).await.map_err(AdminError::from)?;
    }
    DrainJob::delete(&**admin.registry(), name).await.map_err(AdminError::from)?;
    warnings::warn_of_each(&unread);
    let mut value = json!({ "removed": "cluster", "name": name.as_str() });
    let mut text = fields(&value);
    match remainder {
        Ok(remainder) => {
            text.extend(describe(&remainder, name).iter().map(|line| wrap::hanging("", line) + "\n"));
            value["stays"] = json!(remainder);
        }
        Err(problem) => note(&format!("warning: the topics that stay on {name} are unknown: {problem}")),
    }
    Ok(View::Report { value, text, failure: None })
}

/// A running drain needs its target for the topics that it has not started.
async fn refuse_if_draining(admin: &Admin, name: &ClusterName) -> Result<(), CommandError> {
    let uses = |drain: &DrainStatus| {
        drain.cluster == name.as_str() || drain.job.to.as_deref() == Some(name.as_str())
    };
    let mut drains = DrainStatus::read_all(admin).await?.into_iter();
    let Some(drain) = drains.find(|drain| uses(drain) && !drain.coordinators.is_empty()) else {
        return Ok(());
    };
    Err(CommandError::Refused(format!(
        "the drain of {} needs cluster {name}, and is {}; let it end, or stop it",
        drain.cluster,
        drain.coordinators.describe()
    )))
}

fn describe(remainder: &Remainder, cluster: &ClusterName) -> Vec<String> {
    let mut lines = remainder.describe(cluster);
    for (topics, what) in [
        (&remainder.registered, format!("still registered on {cluster}")),
        (&remainder.former_copies, format!("migrated, with their old records left on {cluster}")),
    ] {
        if !topics.is_empty() {
            let names = names_within(topics.iter().map(String::as_str), LINE_OF_NAMES);
            lines.push(format!("{what}: {}: {names}", plural(topics.len(), "topic")));
        }
    }
    lines
}
