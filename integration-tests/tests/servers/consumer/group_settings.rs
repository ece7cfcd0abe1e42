//! Group settings whose effect only a real broker shows.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use zms_core::{metadata::ChangeId, routing::resolve::cluster_spec};
use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    wait::eventually,
};
use zms_sdk::{
    Delivery, Message, Outcome,
    admin::{GroupMeta, Safety},
    kafka::KafkaEngine,
    status::{Cause, Health},
};
use zms_sdk_client::engine::Engine;

fn only(name: &str, value: &str) -> impl FnMut(&mut GroupMeta) {
    move |group| group.consumer = [(name.to_owned(), value.to_owned())].into()
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_rolls_back_settings_that_the_broker_rejects() {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("rollback", 1).await;
    let (group, zms) = (deployment.add_group(&topic).await, deployment.open("rollback").await);
    let handled = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&handled);
    let count = move |_: Delivery| {
        counter.fetch_add(1, Ordering::SeqCst);
        std::future::ready(Outcome::Done)
    };
    let subscription = zms.subscribe(group.as_str()).handle(count).await.unwrap();
    subscription.ready().await.unwrap();

    // Below the broker's group.min.session.timeout.ms.
    deployment.admin().set_group(&group, Safety::Checked, only("sessionTimeout", "3s")).await.unwrap();
    let is_it = |cause: &Cause| matches!(cause, Cause::Settings { reason } if reason.contains("InvalidSessionTimeout"));
    eventually(
        "the rollback",
        || matches!(subscription.health(), Health::Degraded { causes } if causes.iter().any(is_it)),
    )
    .await;
    zms.send(topic.as_str(), Message::new("after")).await.unwrap();
    eventually("the message is handled", || handled.load(Ordering::SeqCst) == 1).await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_listed_with_their_partitions_in_both_group_protocols() {
    let deployment = Deployment::shared().await;
    let (topic, zms) = (deployment.add_topic("members", 2).await, deployment.open("members").await);
    let name = deployment.admin().topic(&topic).await.unwrap().cluster;
    let cluster =
        cluster_spec(&name, &deployment.admin().cluster(&name).await.unwrap(), ChangeId::default()).unwrap();
    let kafka = KafkaEngine::new().open_admin(&cluster.spec).unwrap();
    for protocol in ["classic", "consumer"] {
        let group = deployment.add_group(&topic).await;
        deployment
            .admin()
            .set_group(&group, Safety::Checked, only("group.protocol", protocol))
            .await
            .unwrap();
        let subscription =
            zms.subscribe(group.as_str()).handle(|_: Delivery| async { Outcome::Done }).await.unwrap();
        eventually("the assignment", || subscription.inspect().partitions.len() == 2).await;
        let mut members = kafka.members(&group, &topic, CLOSE_TIMEOUT).unwrap();
        assert_eq!(members.len(), 1, "{protocol}");
        members[0].partitions.sort_unstable();
        assert_eq!(members[0].partitions, [0, 1], "{protocol}");
    }
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
