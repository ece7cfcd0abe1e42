//! Tests a small service against migrations, rebalances and outages, in seconds and without Docker, on a sandbox of
//! in-process Kafka clusters. Run with `cargo test -p zms-examples --test testing_your_service`.

use std::{
    collections::BTreeSet,
    error::Error,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use zms_sdk::{Delivery, Message, SubscribeError, Subscription, Zms, testing::Sandbox};

/// The service under test sends an invoice for each order. The order counts as handled only once the broker has
/// acknowledged the invoice.
async fn start_invoicing(zms: &Zms) -> std::result::Result<Subscription, SubscribeError> {
    let handle = zms.clone();
    zms.subscribe("invoicing")
        .workers(4)
        .handle(move |order: Delivery| {
            let zms = handle.clone();
            async move {
                let text = format!("invoice for {}", text(&order));
                let invoice = Message::new(text).key(order.key_bytes().unwrap_or_default());
                zms.send("invoices", invoice).await.map(|_| ())
            }
        })
        .await
}

fn text(delivery: &Delivery) -> String {
    String::from_utf8_lossy(delivery.payload().unwrap_or_default()).into_owned()
}

/// The service's environment: two clusters, both topics on `a`, and a client that sends orders and reads invoices.
struct Fixture {
    sandbox: Sandbox,
    service: Zms,
    client: Zms,
    invoices: Arc<Mutex<BTreeSet<String>>>,
    _subscriptions: [Subscription; 2],
}

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const TIMEOUT: Duration = Duration::from_secs(60);

impl Fixture {
    async fn start() -> Result<Self> {
        let sandbox = Sandbox::start(["a", "b"]).await?;
        for (topic, group) in [("orders", "invoicing"), ("invoices", "archive")] {
            sandbox.topic(topic, 4, "a").await?;
            sandbox.group(group, topic).await?;
        }
        let service = sandbox.connect().await?;
        let invoicing = start_invoicing(&service).await?;
        invoicing.ready().await?;

        let client = sandbox.connect().await?;
        let invoices = Arc::<Mutex<BTreeSet<String>>>::default();
        let seen = Arc::clone(&invoices);
        let archive = client
            .subscribe("archive")
            .handle_blocking(move |invoice: Delivery| {
                seen.lock().unwrap_or_else(PoisonError::into_inner).insert(text(&invoice));
            })
            .await?;
        archive.ready().await?;
        Ok(Self { sandbox, service, client, invoices, _subscriptions: [invoicing, archive] })
    }

    async fn order(&self, numbers: std::ops::Range<u32>) -> Result {
        for number in numbers {
            let message = Message::new(format!("order {number}")).key(format!("customer {}", number % 7));
            self.client.send("orders", message).await?;
        }
        Ok(())
    }

    async fn expect_invoices(&self, count: usize) -> Result {
        until(|| self.invoices().len() >= count).await?;
        assert_eq!(self.invoices().len(), count);
        Ok(())
    }

    fn invoices(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.invoices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn close(self) -> Result {
        self.service.close(TIMEOUT).await?;
        self.client.close(TIMEOUT).await?;
        Ok(())
    }
}

async fn until(condition: impl Fn() -> bool) -> Result {
    let polling = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    Ok(tokio::time::timeout(TIMEOUT, polling).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_order_gets_its_invoice() -> Result {
    let fixture = Fixture::start().await?;
    fixture.order(0..50).await?;
    fixture.expect_invoices(50).await?;
    fixture.close().await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_invoice_is_lost_in_a_migration() -> Result {
    let fixture = Fixture::start().await?;
    fixture.order(0..50).await?;
    fixture.sandbox.migrate("orders", "b").await?;
    fixture.order(50..100).await?;
    fixture.sandbox.migrate("invoices", "b").await?;
    fixture.order(100..150).await?;
    fixture.expect_invoices(150).await?;
    fixture.close().await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_invoice_is_lost_in_a_rebalance() -> Result {
    let fixture = Fixture::start().await?;
    fixture.order(0..50).await?;
    let second = fixture.sandbox.connect().await?;
    let invoicing = start_invoicing(&second).await?;
    let is_assigned = until(|| !invoicing.inspect().partitions.is_empty());
    tokio::try_join!(fixture.order(50..100), is_assigned)?;
    let leaving = async { Ok(second.close(TIMEOUT).await?) };
    tokio::try_join!(fixture.order(100..150), leaving)?;
    fixture.expect_invoices(150).await?;
    fixture.close().await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_invoice_is_lost_in_a_cluster_outage() -> Result {
    let fixture = Fixture::start().await?;
    fixture.order(0..20).await?;
    let cluster = fixture.sandbox.cluster("a")?;
    cluster.all_brokers_down()?;
    let orders = fixture.order(20..40);
    let recovery = async {
        // An order is waiting for the broker during this time.
        tokio::time::sleep(Duration::from_millis(500)).await;
        cluster.all_brokers_up()
    };
    let (ordered, recovery) = tokio::join!(orders, recovery);
    ordered?;
    recovery?;
    fixture.expect_invoices(40).await?;
    fixture.close().await
}

#[tokio::test(flavor = "multi_thread")]
async fn service_continues_through_a_registry_outage() -> Result {
    let fixture = Fixture::start().await?;
    // Topics already in use keep working. A topic's first send would wait for the registry.
    fixture.order(0..10).await?;
    fixture.expect_invoices(10).await?;
    fixture.sandbox.registry_down();
    fixture.order(10..50).await?;
    fixture.expect_invoices(50).await?;
    fixture.sandbox.registry_up();
    fixture.close().await
}
