//! The failover controller of `zmsctl serve`.

use std::time::Duration;

use clap::Args;
use tokio::sync::watch;
use zms_sdk_client::registry::port::SharedRegistry;
use zms_sdk_operator::migration::{
    Controller, ControllerOptions, ControllerStatus, FailoverPolicy, presence::HOST_NAME,
};

use crate::{error::CommandError, output::print::note, time::parse_duration};

#[derive(Debug, Args)]
#[command(next_help_heading = "Failover")]
pub(super) struct ControllerArgs {
    /// Report what the controller would do, without writing to the registry or taking part in the election.
    #[arg(long, visible_alias = "plan")]
    dry_run: bool,
    /// How long a cluster must be silent, or unable to accept writes, before it counts as down.
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_duration)]
    down_after: Duration,
    /// The least time between the end of a topic's failover or failback and the start of the next.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_cool_down)]
    cool_down: Duration,
    /// Migrate topics back once the cluster that they left has been up for this long. By default an operator does that.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    failback_after: Option<Duration>,
}

impl ControllerArgs {
    /// Runs the controller and publishes its status. Returns only if the controller has panicked.
    pub(crate) async fn run(
        &self,
        registry: SharedRegistry,
        published: watch::Sender<Option<ControllerStatus>>,
    ) -> CommandError {
        let mut policy = FailoverPolicy::default();
        (policy.down_after, policy.cool_down) = (self.down_after, self.cool_down);
        policy.failback_after = self.failback_after;
        let host = tokio::task::spawn_blocking(|| HOST_NAME.clone()).await.unwrap_or_default();
        let options =
            ControllerOptions::new(host.as_deref().unwrap_or("zmsctl")).policy(policy).dry_run(self.dry_run);
        if self.dry_run {
            note("dry run: this controller writes nothing and takes no part in the election");
        }
        let controller = Controller::start(registry, options);
        let mut status = controller.status();
        while status.changed().await.is_ok() {
            published.send_replace(Some(status.borrow_and_update().clone()));
        }
        CommandError::Other("the failover controller has stopped unexpectedly".to_owned())
    }
}

fn parse_cool_down(text: &str) -> Result<Duration, String> {
    zms_core::metadata::input::duration(text)
        .filter(Duration::is_zero)
        .map_or_else(|| parse_duration(text), Ok)
}
