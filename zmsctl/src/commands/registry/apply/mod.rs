//! `zmsctl apply`.

mod counter;
mod follow_up;
mod report;
#[cfg(test)]
mod tests;

use std::{
    fs::File,
    io::{self, Read},
    path::PathBuf,
};

use clap::Args;

use crate::{
    args::{NewEntryArgs, removal::LossArgs},
    context::{Context, run_blocking},
    error::CommandError,
    exit::Exit,
    ops::{
        inventory::Inventory,
        registry_file::{
            apply::{plan::Plan, pools},
            file::RegistryFile,
        },
    },
    output::view::View,
};

/// The plan of a larger file would not fit into 1 GiB of memory.
const MAX_FILE_BYTES: u64 = 64 << 20;

pub(crate) const HELP: &str = "\
Entries that are not in the file are left alone. An invalid file changes nothing (exit code 21). A difference that this
command does not make, such as another cluster or partition count for an existing topic, is reported with exit code 5,
and the other entries are applied. A config that differs is changed, as by `topic alter`.

With `pool = \"main\"` in place of `cluster`, a new topic goes to the cluster with the lowest load, and an existing one may
be on any cluster of the pool. `standby = true` chooses the standby from the pool.

A request for a new topic and its group:
  [topics.orders]
  cluster = \"a\"
  partitions = 12
  replication = 3
  config.\"retention.ms\" = \"7d\"

  [groups.billing]
  topics = [\"orders\"]
  retries = true
  dead_letters = true

Examples:
  zmsctl apply registry.toml --plan
  zmsctl apply registry.toml --plan --exit-code
  zmsctl apply registry.toml
";

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
pub(crate) struct ApplyArgs {
    /// The TOML file, or - for standard input.
    file: PathBuf,
    /// Show the differences, and write nothing.
    #[arg(long)]
    plan: bool,
    /// With --plan, exit with 23 if the file would add or change anything.
    #[arg(long, requires = "plan")]
    exit_code: bool,
    /// Do not connect to any cluster. Only migration records then show that a topic is closed on a cluster, and requests
    /// for topics are neither checked nor carried out.
    #[arg(long)]
    no_broker_checks: bool,
    /// Accept a file that needs more than 1 GiB of memory, as one with 64 MiB or about 50,000 entries does.
    #[arg(long)]
    no_limit: bool,
    #[command(flatten)]
    entry: NewEntryArgs,
    #[command(flatten)]
    loss: LossArgs,
}

impl ApplyArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let name = self.file.display().to_string();
        let mut file = match RegistryFile::parse(&self.read().await?, !self.no_limit) {
            Ok(file) => file,
            Err(faults) => return Ok(report::invalid(&name, faults)),
        };
        Box::pin(pools::place(context, &mut file, !self.no_broker_checks)).await?;
        let mut plan = Plan::new(&file, context.registry().await?, self.entry.requested()).await?;
        if plan.faults.is_empty() {
            if self.no_broker_checks {
                plan.check_records();
                plan.skip_requests(self.plan);
                plan.skip_links(self.plan);
                plan.skip_standbys();
            } else {
                plan.check_routes(&Inventory::new(context).await?).await;
                plan.check_losses(self.loss.accept_loss);
            }
        }
        if !plan.faults.is_empty() {
            return Ok(report::invalid(&name, plan.faults));
        }
        if !self.no_broker_checks {
            plan.refuse_dependents();
            Box::pin(plan.check_links(context)).await;
        }
        if self.plan && !self.no_broker_checks {
            Box::pin(plan.check_standbys(context)).await?;
        }
        plan.refuse_dependents();
        if !self.plan {
            plan.carry_out(context, |done, total| counter::show(context.output(), done, total)).await;
            Box::pin(follow_up::warn(&plan, context)).await;
            if !self.no_broker_checks {
                Box::pin(follow_up::create_groups(&plan, context)).await?;
                Box::pin(plan.prepare_standbys(context)).await?;
                Box::pin(plan.check_dead_letters(context)).await;
            }
        }
        let mut view = report::outcome(&name, &plan.steps, self.plan);
        if self.exit_code {
            report::fail_on_drift(&mut view, &name, &plan.steps);
        }
        Ok(view)
    }

    async fn read(&self) -> Result<Vec<u8>, CommandError> {
        let (path, limit) = (self.file.clone(), if self.no_limit { u64::MAX } else { MAX_FILE_BYTES });
        run_blocking(move || {
            let read = if path.as_os_str() == "-" {
                read_limited(io::stdin(), limit)
            } else {
                File::open(&path).and_then(|file| read_limited(file, limit))
            };
            let message = |error| format!("cannot read {}: {error}", path.display());
            read.map_err(|error| CommandError::WithCode { message: message(error), code: Exit::InvalidFile })
        })
        .await
    }
}

fn read_limited(input: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    if input.take(limit.saturating_add(1)).read_to_end(&mut data)? as u64 > limit {
        return Err(io::Error::other(format!(
            "it is larger than the limit of {} MiB; add --no-limit",
            limit >> 20
        )));
    }
    Ok(data)
}
