//! Exports the SDK's metrics to Prometheus at <http://127.0.0.1:9464/metrics>. `ZMS_HTTP` sets another address.
//!
//! Runs on an in-process cluster: `cargo run --bin prometheus`. With `-- --once` it prints the metrics and exits. The
//! SDK has no exporter of its own: it reports to the `metrics` recorder that the service installs, as `install` does
//! here.

use std::{error::Error, net::SocketAddr, time::Duration};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use zms_sdk::{Delivery, Message, SendError, ShutdownSignal, Zms, testing::Sandbox};

/// Histogram buckets in seconds. Unlike summaries, histograms can be aggregated across instances.
const BUCKETS: [f64; 12] = [0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0, 30.0];

/// Installs the recorder, and an HTTP listener if `address` is given. Call it before connecting a handle.
fn install(address: Option<SocketAddr>) -> Result<PrometheusHandle, Box<dyn Error>> {
    let builder = PrometheusBuilder::new().with_recommended_naming(true).set_buckets(&BUCKETS)?;
    let Some(address) = address else { return Ok(builder.install_recorder()?) };
    let (recorder, exporter) = builder.with_http_listener(address).build()?;
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder)?;
    tokio::spawn(async move {
        if exporter.await.is_err() {
            eprintln!("the metrics listener at {address} has stopped");
        }
    });
    Ok(handle)
}

/// Sends 100 orders.
async fn send_orders(zms: &Zms) -> Result<(), SendError> {
    for order in 0..100 {
        zms.send("orders", Message::new("paid").key(format!("order-{order}"))).await?;
    }
    Ok(())
}

async fn start_sandbox() -> Result<(Sandbox, Zms), Box<dyn Error>> {
    let sandbox = Sandbox::start(["a"]).await?;
    sandbox.topic("orders", 4, "a").await?;
    sandbox.group("billing", "orders").await?;
    let zms = sandbox.builder().metrics_every(Duration::from_secs(1)).connect().await?;
    Ok((sandbox, zms))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let once = std::env::args().any(|argument| argument == "--once");
    let address = std::env::var("ZMS_HTTP").unwrap_or_else(|_| "127.0.0.1:9464".to_owned()).parse()?;
    let metrics = install((!once).then_some(address))?;

    let (_sandbox, zms) = start_sandbox().await?;
    let bill = |_: Delivery| async { tokio::time::sleep(Duration::from_millis(2)).await };
    let billing = zms.subscribe("billing").workers(4).handle(bill).await?;
    billing.ready().await?;
    if once {
        send_orders(&zms).await?;
        while !metrics.render().contains("messaging_client_consumed_messages_total") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        println!("{}", metrics.render());
        zms.close(Duration::from_secs(10)).await?;
    } else {
        println!("http://{address}/metrics");
        let send = async |mut shutdown: ShutdownSignal| loop {
            tokio::select! {
                sent = send_orders(&zms) => sent?,
                () = &mut shutdown => return Ok::<(), SendError>(()),
            }
        };
        zms.serve_until_signal(Duration::from_secs(10), send).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    /// Returns the metric names that the dashboard's queries use.
    fn queried(dashboard: &Value) -> BTreeSet<String> {
        let panels = dashboard["panels"].as_array().expect("has panels");
        let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().expect("has queries"));
        let queries = targets.map(|target| target["expr"].as_str().expect("is a query"));
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let labels = [
            "messaging_destination_name",
            "messaging_consumer_group_name",
            "zms_cluster",
            "zms_phase",
            "zms_reason",
        ];
        let words = queries.flat_map(|query| query.split(move |c| !is_name_char(c)));
        let names = words.filter(|word| word.starts_with("zms_") || word.starts_with("messaging_"));
        names.filter(|name| !labels.contains(name)).map(ToOwned::to_owned).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn dashboard_queries_only_exported_metrics() {
        let metrics = install(None).expect("is the first");
        let (_sandbox, zms) = start_sandbox().await.expect("connects");
        let _billing = zms.subscribe("billing").handle(|_: Delivery| async {}).await.expect("begins");
        send_orders(&zms).await.expect("sends");

        let dashboard = serde_json::from_str(include_str!("grafana/dashboard.json")).expect("is JSON");
        let mut missing = queried(&dashboard);
        assert!(missing.len() > 10, "{missing:?}");
        // No migration runs here. The SDK's own tests cover this metric.
        missing.remove("zms_migration_running");
        let all_exported = async {
            while !missing.is_empty() {
                tokio::time::sleep(Duration::from_millis(50)).await;
                let rendered = metrics.render();
                let is_exported = |name: &String| {
                    rendered.lines().any(|line| {
                        line.starts_with(&format!("{name}{{")) || line.starts_with(&format!("{name} "))
                    })
                };
                missing.retain(|name| !is_exported(name));
            }
        };
        let found = tokio::time::timeout(Duration::from_secs(60), all_exported).await;
        assert!(found.is_ok(), "not exported: {missing:?}");
        zms.close(Duration::from_secs(60)).await.expect("closes");
    }
}
