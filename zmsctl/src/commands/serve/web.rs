//! Starts and stops the HTTP server and its collectors.
//!
//! They have their own runtime and registry session, so that neither a request nor a large registry delays the
//! failover controller.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    thread,
    time::Duration,
};

use clap::Args;
use serde_json::json;
use tokio::{
    net::TcpListener,
    runtime::{self, Runtime},
    sync::{oneshot, watch},
    time::timeout,
};
use zms_sdk_operator::migration::ControllerStatus;

use super::http::{self, Password};
use crate::{
    args::WindowArgs,
    context::{Context, run_blocking},
    error::CommandError,
    ops::monitoring::{
        collect::{Collectors, Job},
        store::Store,
    },
    output::print::{self, note},
    time::parse_duration,
};

/// The collectors write nothing, so the process may exit before they have stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct WebArgs {
    /// The address of the web page. Port 0 selects a free port.
    #[arg(long, default_value = "127.0.0.1:9480", value_parser = parse_address, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// Require the password in this file for everything but the probes. Browsers ask for it and accept any user
    /// name, and programs send it as a bearer token. The server has no TLS.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Show the keys and payloads of dead letters on the page, and handlers' errors, which can quote them.
    #[arg(long)]
    show_payloads: bool,
    /// The interval between the page's reads of clusters, rates, lag and migrations. Clients and findings are read less
    /// often, and a registry with thousands of entries lengthens the intervals.
    #[arg(long, default_value = "5s", value_parser = parse_duration, value_name = "DURATION")]
    every: Duration,
    #[command(flatten)]
    window: WindowArgs,
}

impl WebArgs {
    pub(super) async fn password(&self) -> Result<Option<Password>, CommandError> {
        let Some(path) = self.password_file.clone() else { return Ok(None) };
        run_blocking(move || {
            let invalid = |reason| format!("cannot use the password file {}: {reason}", path.display());
            Password::read(&path).map(Some).map_err(|reason| CommandError::Usage(invalid(reason)))
        })
        .await
    }
}

/// The running server. Dropping it stops it without waiting.
pub(super) struct WebServer {
    running: watch::Sender<()>,
    stopped: oneshot::Receiver<()>,
}

impl WebServer {
    /// Listens, and prints the URL. `controller` is the failover controller's status, or null while it has none.
    pub(super) fn start(
        context: &Context,
        args: &WebArgs,
        password: Option<Password>,
        controller: watch::Receiver<Option<ControllerStatus>>,
    ) -> Result<Self, CommandError> {
        let WebArgs { listen, every, window, show_payloads, .. } = *args;
        let cannot_listen =
            |error| CommandError::Other(format!("cannot listen on {listen}: {error}; see --listen"));
        let listener = std::net::TcpListener::bind(listen).map_err(cannot_listen)?;
        let address = listener.local_addr().map_err(cannot_listen)?;

        let store = Arc::new(Store::new(context.registry_name()));
        let collectors =
            Collectors::new(context.for_monitoring(), store, controller, every, window.window, note);
        let server = Self::spawn(listener, collectors.with_payloads(show_payloads), password)
            .map_err(|error| CommandError::Other(format!("cannot start the web server: {error}")))?;

        if !http::is_loopback(address.ip()) && args.password_file.is_none() {
            let payloads = if show_payloads { ", and the payloads of dead letters" } else { "" };
            note(&format!(
                "warning: {address} is not a loopback address, and the page has no authentication: anyone who can \
                 reach it can read the names of topics, groups and hosts{payloads}; see --password-file"
            ));
        }
        let url = format!("http://{address}/");
        print::line(context.output(), || format!("listening on {url}"), || json!({ "url": url }))
            .or_else(|error| error.outcome())?;
        Ok(server)
    }

    pub(super) async fn stop(self) {
        drop(self.running);
        let _ = timeout(STOP_TIMEOUT, self.stopped).await;
    }

    fn spawn(
        listener: std::net::TcpListener,
        collectors: Collectors,
        password: Option<Password>,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let mut builder = runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).thread_name("zmsctl-web").enable_all().build()?;
        let listener = {
            let _entered = runtime.enter();
            TcpListener::from_std(listener)?
        };
        runtime.spawn(http::serve(listener, http::router(collectors.store(), address.ip(), password)));

        let (running, stop) = watch::channel(());
        let (has_stopped, stopped) = oneshot::channel();
        thread::Builder::new().name("zmsctl-collect".to_owned()).spawn(move || {
            collect(&runtime, &collectors, &stop);
            runtime.block_on(collectors.close(STOP_TIMEOUT));
            let _ = has_stopped.send(());
        })?;
        Ok(Self { running, stopped })
    }
}

/// Gives each job a thread, on which it may compute and close Kafka clients. Returns when `stop` is closed.
fn collect(runtime: &Runtime, collectors: &Collectors, stop: &watch::Receiver<()>) {
    thread::scope(|scope| {
        for job in Job::ALL {
            let mut stop = stop.clone();
            let run = move || {
                runtime.block_on(async {
                    tokio::select! {
                        _ = stop.changed() => {}
                        () = Box::pin(collectors.run(job)) => {}
                    }
                });
            };
            if let Err(error) =
                thread::Builder::new().name("zmsctl-collect".to_owned()).spawn_scoped(scope, run)
            {
                note(&format!("warning: parts of the page stay empty: cannot start a thread: {error}"));
            }
        }
    });
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let address = match text.strip_prefix("localhost:") {
        Some(port) => port.parse().ok().map(|port| (Ipv4Addr::LOCALHOST, port).into()),
        None => text.parse().ok(),
    };
    address
        .ok_or_else(|| "expected an IP address and a port, such as 127.0.0.1:9480 or [::1]:9480".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn the_default_address_is_loopback() {
        let matches = WebArgs::augment_args(Command::new("serve")).get_matches_from(["serve"]);
        assert!(WebArgs::from_arg_matches(&matches).unwrap().listen.ip().is_loopback());
    }

    #[test]
    fn an_address_needs_a_host_and_a_port() {
        assert_eq!(parse_address("localhost:80"), parse_address("127.0.0.1:80"));
        assert!(parse_address("[::1]:0").unwrap().is_ipv6());
        for invalid in ["", "9480", ":9480", "127.0.0.1", "localhost:http", "127.0.0.1:65536"] {
            assert!(parse_address(invalid).is_err(), "{invalid}");
        }
    }
}
