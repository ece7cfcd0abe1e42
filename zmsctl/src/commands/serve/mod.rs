//! `zmsctl serve`.
//!
//! The collectors of [`crate::ops::monitoring`] read the registry and the clusters into a store, and [`http`]
//! answers requests from the store alone. [`web`] runs both on threads of their own, apart from the failover
//! [`controller`].

mod controller;
mod http;
mod web;

use clap::Args;
use tokio::sync::watch;

use self::{
    controller::ControllerArgs,
    web::{WebArgs, WebServer},
};
use crate::{context::Context, error::CommandError, output::view::View, signal::Interrupt};

pub(crate) const HELP: &str = "\
Topics that have a standby (`zmsctl topic set T --standby B`) fail over to it when their cluster stops accepting
writes and most of their producers confirm that. Of several controllers, an elected one acts. Events are logged
on stderr.

The page is at /, Prometheus metrics at /metrics, JSON at /api/status, and probes at /healthz and /readyz. No
request changes anything. The command runs until Ctrl-C or SIGTERM.

Examples:
  zmsctl serve
  zmsctl serve --dry-run
  zmsctl serve --down-after 10s --failback-after 30m
  zmsctl serve --listen 0.0.0.0:9480 --password-file /run/secrets/page
  zmsctl serve --listen 127.0.0.1:0 --output json
";

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    web: WebArgs,
    #[command(flatten)]
    controller: ControllerArgs,
}

impl ServeArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let password = self.web.password().await?;
        let registry = context.registry().await?;
        let mut interrupt = Interrupt::install()?;
        let (status, controller_status) = watch::channel(None);
        let server = WebServer::start(context, &self.web, password, controller_status)?;
        let result = tokio::select! {
            () = interrupt.received() => Ok(View::Printed),
            failure = self.controller.run(registry, status) => Err(failure),
        };
        server.stop().await;
        result
    }
}
