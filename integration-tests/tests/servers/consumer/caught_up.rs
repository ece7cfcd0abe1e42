//! The readiness of a member that joins a running group.

use zms_integration_tests::{
    deployment::{CLOSE_TIMEOUT, Deployment},
    recorder::Recorder,
    wait::within,
};
use zms_sdk::Message;

#[tokio::test(flavor = "multi_thread")]
async fn a_second_member_is_ready_only_with_the_backlog_of_the_partition_that_it_takes_over() {
    let deployment = Deployment::shared().await;
    let topic = deployment.add_topic("prices", 2).await;
    let group = deployment.add_group(&topic).await;
    let (old, new) = (deployment.open("old").await, deployment.open("new").await);
    Recorder::new().join(old.subscribe(group.as_str())).await.pause();
    for partition in [0, 1] {
        old.send(topic.as_str(), Message::new("0").partition(partition)).await.unwrap();
    }

    let calls = Recorder::new();
    let member = calls.attach(new.subscribe(group.as_str()).ready_when_caught_up(true)).await;
    within("the member is ready", member.ready()).await.unwrap();
    assert_eq!(calls.finished().len(), 1);
    for zms in [old, new] {
        zms.close(CLOSE_TIMEOUT).await.unwrap();
    }
}
