//! Problems that a service learns of through its log and `Zms::health`.

use std::{
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::mpsc;
use tracing::Level;
use zms_integration_tests::{
    captured_log::Log,
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    ClusterName, GroupName, RetryPolicy, SubscribeError, TopicName, Zms,
    admin::Format,
    consumer::{DeadLetter, DeadLetterCallback, DeadLetterSink, Exhausted},
    testing::MemoryRegistry,
};
use zms_sdk_operator::admin::Admin;

use crate::{
    fake::{Event, FakeCluster},
    fixture::Fixture,
};

/// Connects a handle with one registered group. All tests share the log, so each needs its own group name.
async fn connect(group: &str, partitions: i32) -> (Zms, Arc<FakeCluster>) {
    let (fixture, cluster) = Fixture::new(partitions);
    let registry = MemoryRegistry::new().shared();
    let admin = Admin::new(Arc::clone(&registry));
    let (name, topic) = (ClusterName::new("a").unwrap(), TopicName::new("orders").unwrap());
    admin.add_cluster(&name, Format::Json, |meta| meta.bootstrap = "127.0.0.1:1".into()).await.unwrap();
    admin.add_topic(&topic, Format::Json, &name, |_| ()).await.unwrap();
    admin.add_group(&GroupName::new(group).unwrap(), Format::Json, &topic, |_| ()).await.unwrap();
    let builder = Zms::builder().registry(registry).engine(fixture.engine).without_statistics();
    (builder.connect().await.unwrap(), cluster)
}

#[tokio::test]
async fn idle_workers_and_a_stuck_handler_are_each_logged_once() {
    let log = Log::at(Level::WARN);
    let (zms, cluster) = connect("strided", 16).await;
    let cluster = cluster.manual_assignment();
    let script = Recorder::new();
    script.hold(4, 0);
    cluster.fill(4, 1);
    let calls = script.clone();
    let subscriber = zms.subscribe("strided").workers(4).stuck_after(Duration::from_millis(300));
    let sub = subscriber.handle_blocking(move |message| calls.call_blocking(&message)).await.unwrap();
    eventually("the consumer is open", || !cluster.state().members.is_empty()).await;
    cluster.push_event(0, Event::Assign((0..16).collect()));
    eventually("the handler has started", || script.started(4) == [0]).await;
    cluster.push_event(0, Event::Revoke((0..16).filter(|partition| partition % 4 != 0).collect()));
    let idle = "ZMS_CONSUMER_WORK_STEALING=true group=strided partitions=[0, 4, 8, 12]";
    eventually("the idle workers are logged", || log.lines(idle) > 0).await;

    let stuck = "group=strided partition=4 offset=0";
    eventually("the stuck handler is logged", || log.lines(stuck) > 0).await;
    script.release(4, 0);
    sub.shutdown(TIMEOUT).await.unwrap();
    assert_eq!(log.lines(stuck), 1);
    assert_eq!(log.lines(idle), 1);
}

#[tokio::test]
#[deny(unused_must_use)]
async fn a_subscription_that_is_not_stored_runs_until_its_handle_closes() -> Result<(), SubscribeError> {
    let (zms, cluster) = connect("unstored", 1).await;
    zms.subscribe("unstored").handle(async |_| ()).await?;
    eventually("it is ready", || zms.health().is_ready()).await;
    cluster.fill(0, 5);
    eventually("it handles and commits", || cluster.committed(0) == Some(5)).await;
    zms.close(TIMEOUT).await.unwrap();
    assert!(cluster.state().members[0].left);
    let health = zms.health();
    assert!(health.closed && !health.is_ready() && health.is_alive());
    Ok(())
}

#[tokio::test]
async fn the_last_handle_stops_its_subscriptions_with_a_warning() {
    let log = Log::at(Level::WARN);
    let (zms, cluster) = connect("orphaned", 1).await;
    let sub = zms.subscribe("orphaned").handle(async |_| ()).await.unwrap();
    drop(zms);
    cluster.fill(0, 5);
    eventually("the subscription keeps the handle open", || cluster.committed(0) == Some(5)).await;
    drop(sub);
    assert_eq!(log.lines("so its subscription stops group=orphaned"), 1);
    eventually("it leaves", || cluster.state().members[0].left).await;
}

#[tokio::test]
async fn a_panic_of_the_poll_thread_fails_the_handles_probes() {
    let (zms, cluster) = connect("panicking", 1).await;
    let sub = zms.subscribe("panicking").handle(async |_| ()).await.unwrap();
    sub.ready().await.unwrap();
    cluster.push_event(0, Event::Panic);
    sub.ended().await.unwrap_err();
    assert!(!zms.health().is_alive() && !zms.health().is_ready());
}

#[tokio::test]
async fn many_failures_give_one_short_warning_with_a_position() {
    let log = Log::at(Level::WARN);
    let (zms, cluster) = connect("outage", 1).await;
    cluster.fill(0, 1);
    let policy = RetryPolicy::new().attempts(u32::MAX).backoff(Duration::ZERO, Duration::ZERO);
    let fail = |_| Err::<(), _>(format!("no database\r\n{}", "x".repeat(200_000)));
    let began = Instant::now();
    let sub = zms.subscribe("outage").retry(policy).handle_blocking(fail).await.unwrap();
    eventually("it fails often", || sub.inspect().counts.failures > 50).await;
    zms.close(TIMEOUT).await.unwrap();
    let text = log.text();
    let lines: Vec<_> = text.lines().filter(|line| line.contains("no database")).collect();
    assert!(lines.len() as u64 <= 1 + began.elapsed().as_secs() / 10, "{} lines", lines.len());
    assert!(lines[0].contains("group=outage cluster=a topic=orders partition=0 offset=0 attempt=1"));
    assert!(lines[0].len() < 2_000 && lines[0].contains("more bytes"), "{}", lines[0]);
}

#[derive(Debug, thiserror::Error)]
#[error("decoding order")]
struct DecodeError(#[source] std::num::ParseIntError);

struct LetterChannel(mpsc::Sender<DeadLetter>);

impl DeadLetterSink for LetterChannel {
    fn bury(&self, letter: DeadLetter, done: DeadLetterCallback) {
        self.0.try_send(letter).unwrap();
        done(Ok(()));
    }
}

#[tokio::test]
async fn the_cause_of_a_handler_error_reaches_the_log_the_inspection_and_the_dead_letter() {
    const CHAIN: &str = "decoding order: invalid digit found in string";
    fn decode() -> Result<(), Box<dyn Error + Send + Sync>> {
        "x".parse::<u32>().map_err(DecodeError)?;
        Ok(())
    }
    let log = Log::at(Level::WARN);
    let (zms, cluster) = connect("decoding", 1).await;
    cluster.fill(0, 1);
    let policy = RetryPolicy::new().attempts(1);
    let sub = zms.subscribe("decoding").retry(policy.clone()).handle(async |_| decode()).await.unwrap();
    let trouble = || sub.inspect().partitions.pop()?.trouble;
    eventually("the handler fails", || trouble().is_some()).await;
    assert_eq!(trouble().unwrap().reason, CHAIN);
    assert_eq!(log.lines(CHAIN), 1);
    sub.shutdown(TIMEOUT).await.unwrap();

    let (sender, mut letters) = mpsc::channel(1);
    let subscriber = zms.subscribe("decoding").retry(policy.then(Exhausted::DeadLetter));
    let subscriber = subscriber.dead_letters(Arc::new(LetterChannel(sender)));
    let sub = subscriber.handle_batch_blocking(5, |_| decode()).await.unwrap();
    let letter = tokio::time::timeout(TIMEOUT, letters.recv()).await.unwrap().unwrap();
    let header = letter.message.headers().iter().find(|header| header.name == "__zms.dlq.error");
    assert_eq!(header.unwrap().value.as_deref(), Some(CHAIN.as_bytes()));
    sub.shutdown(TIMEOUT).await.unwrap();
}
