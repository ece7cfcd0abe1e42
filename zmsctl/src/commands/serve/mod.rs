//! `zmsctl serve`.
//!
//! [`collect`] reads the registry and the clusters into the [`store`], and [`http`] answers requests from the store
//! alone. [`web`] runs both on threads of their own.

mod collect;
mod history;
mod http;
mod store;
mod web;

use clap::Args;
use serde_json::Value;
use tokio::sync::watch;

use self::web::{WebArgs, WebServer};
use crate::{context::Context, error::CommandError, output::view::View, signal::Interrupt};

pub(crate) const HELP: &str = "\
The page is at /, Prometheus metrics at /metrics, and JSON at /api/status. There is no authentication, and no request
changes anything. The command runs until Ctrl-C or SIGTERM.

Examples:
  zmsctl serve
  zmsctl serve --listen 127.0.0.1:0 --output json
";

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    web: WebArgs,
}

impl ServeArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        context.registry().await?;
        let mut interrupt = Interrupt::install()?;
        let (_status, controller_status) = watch::channel(Value::Null);
        let server = WebServer::start(context, self.web, controller_status)?;
        interrupt.received().await;
        server.stop().await;
        Ok(View::Printed)
    }
}
