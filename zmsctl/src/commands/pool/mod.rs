//! `zmsctl pool`.

mod proposal;
mod rebalance;

use clap::Subcommand;
use serde_json::json;
use zms_core::metadata::PoolSettings;

use crate::{
    context::Context,
    error::CommandError,
    ops::placement::{self, LoadRow},
    output::{placement::loads, view::View},
};

const SHOW_HELP: &str = "\
REPLICAS counts every partition replica on the brokers. FORMER are those of topics that have migrated away, which
`zmsctl topic retire` frees. PEAKRATE is the traffic in the busiest hour of the last day, or in the last minute if that
is higher: messages per second, once for each replica and each group. LOAD is the larger of the two in percent of its
limit, and HEADROOM the rest. The exit code is 8 if the load of a cluster is unknown.

Examples:
  zmsctl cluster set a --pool main --max-replicas 12000 --max-rate 300000
  zmsctl pool show main
";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the replicas, peak rate and headroom of each cluster in a pool.
    #[command(after_help = SHOW_HELP)]
    Show {
        /// The pool. Default: all pools.
        #[arg(value_parser = PoolSettings::parse_name)]
        name: Option<String>,
    },
    /// Migrate as few topics as possible so that the clusters of a pool have about the same load.
    #[command(after_help = rebalance::HELP)]
    Rebalance(Box<rebalance::RebalanceArgs>),
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        match self {
            Self::Show { name } => show(context, name.as_deref()).await,
            Self::Rebalance(args) => args.run(context).await,
        }
    }
}

async fn show(context: &Context, name: Option<&str>) -> Result<View, CommandError> {
    let rows = placement::all_rows(context, |pool, _| name.is_none_or(|name| name == pool)).await?;
    if let Some(name) = name.filter(|_| rows.is_empty()) {
        return Err(placement::no_such_pool(name));
    }
    Ok(View::Report { text: loads(&rows), failure: unknown_loads(&rows), value: json!(rows) })
}

fn unknown_loads(rows: &[LoadRow]) -> Option<CommandError> {
    let unknown: Vec<_> =
        rows.iter().filter(|row| row.load.is_none()).map(|row| row.cluster.as_str()).collect();
    (!unknown.is_empty())
        .then(|| CommandError::Unavailable(format!("the load of {} is unknown", unknown.join(", "))))
}
