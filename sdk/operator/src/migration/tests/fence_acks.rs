//! A driver's read of the registry in phase `fence`. The clock is virtual.

use std::sync::Weak;

use tokio::time::{Instant, sleep};
use zms_core::migration::{
    Ack, AckPhase, Record,
    registration::{RegistrationData, Role},
};
use zms_sdk_client::registry::port::ChangeListener;

use super::{recovery::await_progress, *};
use crate::migration::{groups::Groups, reader::Reader, wake::ChangeSignal};

const PRODUCER: &str = "/zms/topic/orders/p1";
const DELAY: Duration = Duration::from_millis(30);

enum Producer {
    Acknowledges,
    IsReplaced,
    Hangs,
}

/// Reads the state while the only producer acts after [`DELAY`]. Returns the time taken, and the phase that each
/// producer has acknowledged.
async fn read_while(producer: Producer) -> (Duration, Vec<(String, Option<AckPhase>)>) {
    let deployment = Deployment::new().await;
    let _member = member(&deployment);
    let (session, orders) = (deployment.registry.connect(), topic("orders"));
    let data = RegistrationData::new(Role::Producer);
    let acknowledge = async |phase| {
        let path = path::migration(&orders);
        let record =
            Record::parse(&path, &session.read(&path).await.unwrap().unwrap().data).unwrap().unwrap();
        let data = RegistrationData { ack: Some(Ack::of(&record, phase)), ..data.clone() };
        deployment.overwrite(PRODUCER, data.to_json()).await;
    };
    session.register(PRODUCER, data.to_json().into()).await.unwrap();
    let mut run = deployment.start(to_b().hold_limit(Duration::from_secs(10)));
    await_phase(&mut run, Phase::Prepare).await;
    acknowledge(AckPhase::Prepare).await;
    let is_checked = |blocker: &Blocker| matches!(blocker, Blocker::ProducerSilent { .. });
    await_progress(&mut run, |progress| progress.waits_for.iter().any(is_checked)).await;
    acknowledge(AckPhase::Prepare).await;
    await_phase(&mut run, Phase::Fence).await;
    assert_eq!(run.stop().await.unwrap().phase, Phase::Fence);

    let (registry, wake) = (deployment.registry.connect().shared(), Arc::new(ChangeSignal::default()));
    registry.listen(Arc::downgrade(&wake) as Weak<dyn ChangeListener>);
    let (groups, began) = (Groups::new(Arc::clone(&registry)), Instant::now());
    let reader = Reader::new(&registry, &groups, Some(&wake));
    let (state, ()) = tokio::join!(reader.read(&orders), async {
        sleep(DELAY).await;
        match producer {
            Producer::Acknowledges => acknowledge(AckPhase::Fence).await,
            Producer::IsReplaced => {
                session.register("/zms/topic/orders/p2", data.to_json().into()).await.unwrap();
                session.unregister(PRODUCER).await.unwrap();
            }
            Producer::Hangs => {}
        }
    });
    let took = began.elapsed();
    assert_eq!(
        wake.wait(DELAY).await,
        !matches!(producer, Producer::Hangs),
        "the driver hears of every change"
    );
    let acks =
        state.unwrap().producers.into_iter().map(|(name, data)| (name, data.unwrap().ack.map(|it| it.phase)));
    (took, acks.collect())
}

#[tokio::test(start_paused = true)]
async fn a_read_ends_with_the_last_acknowledgement() {
    assert_eq!(
        read_while(Producer::Acknowledges).await,
        (DELAY, vec![("p1".to_owned(), Some(AckPhase::Fence))])
    );
}

#[tokio::test(start_paused = true)]
async fn producers_are_listed_again_after_the_wait() {
    assert_eq!(read_while(Producer::IsReplaced).await, (DELAY, vec![("p2".to_owned(), None)]));
}

#[tokio::test(start_paused = true)]
async fn a_read_does_not_wait_long_for_a_hung_producer() {
    assert_eq!(
        read_while(Producer::Hangs).await,
        (Duration::from_millis(100), vec![("p1".to_owned(), Some(AckPhase::Prepare))])
    );
}
