//! A foreign producer writes to the source after the cutover.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer as _},
};
use tokio::sync::{Semaphore, SemaphorePermit};
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    migration::in_process::{cluster, migrator, run_to_end},
    wait::{eventually, within},
};
use zms_sdk::{
    Delivery, Message,
    migration::{MigrationOptions, MigrationOutcome, Phase},
};

#[tokio::test(flavor = "multi_thread")]
async fn late_writes_to_the_source_are_handled_and_reported() {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("late", 2).await;
    let group = deployment.add_group(&topic).await;
    let zms = deployment.open("member").await;
    let (handled, gate) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Semaphore::new(0)));
    let (seen, permits) = (Arc::clone(&handled), Arc::clone(&gate));
    let slow = move |delivery: Delivery| {
        let permits = Arc::clone(&permits);
        seen.lock().unwrap().push(String::from_utf8_lossy(delivery.payload().unwrap()).into_owned());
        async move { permits.acquire().await.map(SemaphorePermit::forget) }
    };
    let subscription = zms.subscribe(group.as_str()).workers(2).handle(slow).await.unwrap();
    zms.send(topic.as_str(), Message::new("first").partition(0)).await.unwrap();
    eventually("the first is being handled", || handled.lock().unwrap().len() == 1).await;

    let mut run = migrator(&deployment).start(&topic, MigrationOptions::to(cluster("b")));
    while within("progress", run.changed()).await.expect("it waits for the first").phase != Phase::Drain {}
    let (_, source) = deployment.clusters().iter().find(|(name, _)| *name == cluster("a")).unwrap();
    let foreign: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", source.bootstrap()).create().unwrap();
    for _ in 0..3 {
        foreign.send(BaseRecord::<(), _>::to(topic.as_str()).partition(1).payload("late")).unwrap();
    }
    foreign.flush(Duration::from_secs(60)).unwrap();
    gate.add_permits(4);

    let report = run_to_end(run).await;
    assert_eq!((report.ending, report.stragglers), (MigrationOutcome::Moved(cluster("b")), 3));
    assert_eq!(*handled.lock().unwrap(), ["first", "late", "late", "late"]);
    subscription.shutdown(CLOSE_TIMEOUT).await.unwrap();
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
