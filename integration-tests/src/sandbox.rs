//! The usual set-ups of the SDK's in-process [`Sandbox`].

use zms_sdk::testing::Sandbox;

/// Starts clusters `a` and `b`, and creates the topics. Each is given with the cluster that it is on.
///
/// # Panics
/// If the sandbox rejects a topic.
pub async fn sandbox(partitions: i32, topics: &[(&str, &str)]) -> Sandbox {
    let sandbox = Sandbox::start(["a", "b"]).await.expect("the sandbox starts");
    for (topic, cluster) in topics {
        sandbox.topic(topic, partitions, cluster).await.expect("a new topic is created");
    }
    sandbox
}

/// Starts clusters `a` and `b`, with topic `orders` and its group `billing` on `a`.
///
/// # Panics
/// If the sandbox rejects the number of partitions.
pub async fn orders_and_billing(partitions: i32) -> Sandbox {
    let sandbox = sandbox(partitions, &[("orders", "a")]).await;
    sandbox.group("billing", "orders").await.expect("a new group is added");
    sandbox
}
