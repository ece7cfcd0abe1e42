//! Operations that cannot succeed fail in time, with an error that names the cause and the remedy.

use std::time::Duration;

use zms_integration_tests::deployment::{CLOSE_TIMEOUT, Deployment};
use zms_integration_tests::wait::{TIMEOUT, eventually, eventually_some, within};
use zms_sdk::admin::Format;
use zms_sdk::producer::FailureKind;
use zms_sdk::producer::{ProducerOptions, SendOutcome};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk::{
    ClusterName, Delivery, GroupName, Message, Outcome, ResolveError, SendError, SubscribeError,
    Subscription, TopicName, Zms,
};
use zms_sdk::{consumer::IntoOutcome, status::State};
use zms_sdk_client::registry::port::Registry as _;

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
const DELIVERY_TIMEOUT: &str = "9000";

struct Fixture {
    deployment: Deployment,
    registry: ZooKeeper,
    zms: Zms,
}

impl Fixture {
    async fn start() -> Self {
        let deployment = Deployment::shared().await;
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(deployment.connect_string())).await.unwrap();
        let producer = ProducerOptions::new().property("message.timeout.ms", DELIVERY_TIMEOUT);
        let producer = producer.property("request.timeout.ms", "2000");
        let builder = deployment.builder("refused").resolve_timeout(RESOLVE_TIMEOUT).producer(producer);
        let zms = builder.connect().await.unwrap();
        Self { deployment, registry, zms }
    }

    async fn create_node(&self, path: &str, data: &str) {
        for (end, _) in path.match_indices('/').skip(1) {
            // The parent may already exist.
            let _ = self.registry.create(&path[..end], "".into()).await;
        }
        self.registry.create(path, data.to_owned().into()).await.unwrap();
    }

    async fn send_error(&self, topic: &str) -> SendError {
        within("the call returns", self.zms.send(topic, Message::new("refused"))).await.unwrap_err()
    }

    async fn resolve_error(&self, topic: &str) -> ResolveError {
        let error = self.send_error(topic).await;
        assert_eq!((error.outcome(), error.topic()), (SendOutcome::NotSent, topic));
        let SendError::Unresolved { source, message, .. } = error else { panic!("{error:?}") };
        assert_eq!(message.into_inner(), Some(Message::new("refused")), "the error returns the message");
        source
    }

    async fn subscribe_error(&self, group: &str) -> SubscribeError {
        within("the call returns", self.zms.subscribe(group).handle(done)).await.unwrap_err()
    }
}

async fn done(_: Delivery) -> impl IntoOutcome {
    Outcome::Done
}

fn assert_mentions(error: &impl std::fmt::Display, words: &[&str]) {
    let text = error.to_string();
    println!("{text}");
    for word in words {
        assert!(text.contains(word), "{word:?} is missing in: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unresolvable_names_fail_with_a_remedy() {
    let fixture = Fixture::start().await;
    let error = fixture.resolve_error("nowhere").await;
    assert!(matches!(error, ResolveError::UnknownTopic { .. }), "{error:?}");
    assert_mentions(&error, &["nowhere", "zmsctl topic add"]);

    let error = fixture.subscribe_error("nobody").await;
    assert!(matches!(error, SubscribeError::Unresolved(ResolveError::UnknownGroup { .. })), "{error:?}");
    assert_mentions(&error, &["nobody", "zmsctl group add"]);

    fixture.create_node("/zms/topic/torn", r#"{"schema":1,"cluster":"#).await;
    let error = fixture.resolve_error("torn").await;
    assert!(matches!(error, ResolveError::Unreadable { .. }), "{error:?}");
    assert_mentions(&error, &["/zms/topic/torn", "doctor"]);

    fixture.create_node("/zms/topic/lost", "clusterName=atlantis\ntype=topic").await;
    let error = fixture.resolve_error("lost").await;
    assert!(matches!(error, ResolveError::UnknownCluster { .. }), "{error:?}");
    assert_mentions(&error, &["topic lost", "atlantis", "zmsctl cluster add"]);

    fixture.create_node("/zms/cluster/rocket", "bootAddr=127.0.0.1:9876\nbrokerType=pulsar").await;
    fixture.create_node("/zms/topic/launch", "clusterName=rocket\ntype=topic").await;
    let error = fixture.resolve_error("launch").await;
    assert!(matches!(error, ResolveError::UnsupportedBroker { .. }), "{error:?}");
    assert_mentions(&error, &["topic launch", "rocket", "pulsar", "kafka"]);

    fixture.create_node("/zms/cluster/empty", r#"{"schema":1,"bootstrap":""}"#).await;
    fixture.create_node("/zms/topic/homeless", r#"{"schema":1,"cluster":"empty"}"#).await;
    assert_mentions(&fixture.resolve_error("homeless").await, &["/zms/cluster/empty", "bootstrap"]);

    let error = fixture.resolve_error("no/name").await;
    assert!(matches!(error, ResolveError::Name(_)), "{error:?}");
    fixture.zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn undeliverable_messages_fail_with_the_reason() {
    let fixture = Fixture::start().await;
    fixture.create_node("/zms/cluster/dark", r#"{"schema":1,"bootstrap":"127.0.0.1:1"}"#).await;
    fixture.create_node("/zms/topic/unheard", r#"{"schema":1,"cluster":"dark"}"#).await;
    let error = fixture.send_error("unheard").await;
    assert_eq!(error.outcome(), SendOutcome::NotSent, "{error:?}");
    assert!(error.is_retryable());
    assert_mentions(&error, &["topic unheard", "cluster dark"]);

    let topic = fixture.deployment.add_topic("narrow", 1).await;
    let large = Message::new(vec![7; 2_000_000]);
    let error = within("the send fails", fixture.zms.send(topic.as_str(), large.clone())).await.unwrap_err();
    assert!(matches!(error, SendError::TooLarge { .. }), "{error:?}");
    assert_mentions(&error, &[topic.as_str(), "2000000", "limit"]);
    assert_eq!(error.into_message(), Some(large));

    let (absent, a) = (TopicName::new("absent").unwrap(), ClusterName::new("a").unwrap());
    fixture.deployment.admin().add_topic(&absent, Format::Json, &a, |_| ()).await.unwrap();
    let error = fixture.send_error("absent").await;
    let is_unknown = matches!(error, SendError::NotSent { kind: FailureKind::UnknownTopic, .. });
    assert!(is_unknown, "{error:?}");
    assert_mentions(&error, &["topic absent", "cluster a"]);
    let (_, cluster) = fixture.deployment.clusters()[0].clone();
    tokio::task::spawn_blocking(move || cluster.create_topic("absent", 1).unwrap()).await.unwrap();
    let receipt = eventually_some("the topic is found", async || {
        fixture.zms.send("absent", Message::new("found")).await.ok()
    })
    .await;
    assert_eq!(receipt.offset, Some(0));
    fixture.zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_and_group_registered_during_the_wait_are_found() {
    let fixture = Fixture::start().await;
    let long_timeout =
        fixture.deployment.builder("patient").resolve_timeout(TIMEOUT).connect().await.unwrap();
    let topic = fixture.deployment.add_topic("late", 1).await;
    fixture.deployment.admin().remove_topic(&topic, zms_sdk::admin::Safety::Forced).await.unwrap();
    let (zms, name) = (long_timeout.clone(), topic.to_string());
    let sending = tokio::spawn(async move { zms.send(&name, Message::new("early")).await });
    let zms = long_timeout.clone();
    let joining = tokio::spawn(async move { zms.subscribe("latecomer").handle(done).await });
    eventually("both names are being resolved", || long_timeout.status().troubles.len() == 2).await;
    assert!(!sending.is_finished() && !joining.is_finished());

    let (admin, group) = (fixture.deployment.admin(), GroupName::new("latecomer").unwrap());
    admin.add_topic(&topic, Format::Properties, &ClusterName::new("b").unwrap(), |_| ()).await.unwrap();
    admin.add_group(&group, Format::Properties, &topic, |_| ()).await.unwrap();
    let receipt = within("the topic is found", sending).await.unwrap().unwrap();
    assert_eq!(receipt.cluster.as_str(), "b");
    let subscription: Subscription = within("the group is found", joining).await.unwrap().unwrap();
    eventually("its message is handled", || subscription.inspect().counts.handled == 1).await;
    long_timeout.close(CLOSE_TIMEOUT).await.unwrap();
    assert_eq!(subscription.inspect().state, State::Closed);
}

#[tokio::test(flavor = "multi_thread")]
async fn second_subscription_and_closed_handle_are_rejected() {
    let fixture = Fixture::start().await;
    let topic = fixture.deployment.add_topic("once", 1).await;
    let group = fixture.deployment.add_group(&topic).await;
    let producer = fixture.zms.producer(topic.as_str()).await.unwrap();
    let first = fixture.zms.subscribe(group.as_str()).handle(done).await.unwrap();
    let error = fixture.subscribe_error(group.as_str()).await;
    assert!(matches!(error, SubscribeError::AlreadySubscribed { .. }), "{error:?}");
    assert_mentions(&error, &[group.as_str(), "workers"]);
    first.shutdown(TIMEOUT).await.unwrap();
    let again = fixture.zms.subscribe(group.as_str()).handle(done).await.unwrap();
    again.ready().await.unwrap();

    fixture.zms.close(CLOSE_TIMEOUT).await.unwrap();
    let message = Message::new("late").key("k");
    let error = within("the send fails", producer.send(message.clone())).await.unwrap_err();
    assert!(matches!(error, SendError::Closed { .. }), "{error:?}");
    assert_mentions(&error, &[topic.as_str(), "closed"]);
    assert_eq!(error.into_message(), Some(message));
    let error = fixture.send_error("another").await;
    assert_eq!(error.outcome(), SendOutcome::NotSent);
    assert_mentions(&error, &["closed"]);
    assert_mentions(&fixture.subscribe_error(group.as_str()).await, &["closed"]);
    within("a second close returns", fixture.zms.close(CLOSE_TIMEOUT)).await.unwrap();
}
