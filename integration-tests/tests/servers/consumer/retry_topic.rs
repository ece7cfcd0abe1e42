//! A retry topic and a dead-letter topic whose settings do not suit their messages.

use std::collections::BTreeMap;

use zms_integration_tests::{
    captured_log::Log,
    cli::Operator,
    documents::scripts,
    isolation,
    recorder::{Recorder, number_of},
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy, Subscription, Zms,
    status::{Cause, Health},
};

const BLOCKED: &str = "dead letter not sent";

async fn connect(registry: &str) -> Zms {
    Zms::builder().zookeeper(registry).without_snapshot().resolve_timeout(TIMEOUT).connect().await.unwrap()
}

/// Starts a member that fails every attempt of the number 0.
async fn subscribe(zms: &Zms, group: &str, calls: &Recorder) -> Subscription {
    let calls = calls.clone();
    let subscriber = zms.subscribe(group).retry(RetryPolicy::new().attempts(2).via_retry_topic());
    let subscription = subscriber.handle_blocking(move |delivery: Delivery| {
        calls.record(&delivery);
        if number_of(&delivery) == 0 { Outcome::Retry } else { Outcome::Done }
    });
    subscription.await.unwrap()
}

/// Sets up a group, and changes the settings of one of its topics. Returns the name of its topic and group.
fn deployment(operator: &Operator, prefix: &str, settings: &str) -> String {
    let name = operator.topic_and_group("1");
    operator.done(&["group", "set", &name, "--retries", "--dead-letters"]);
    operator
        .run_line(&format!("topic alter {prefix}.{name} --config max.message.bytes=2000{settings}"))
        .expect(0);
    name
}

/// Returns the number 0, with a header that no compression brings below the limit.
fn large() -> Message {
    let mut state = 1_u32;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    });
    Message::new("0").key("k").header("noise", noise.take(10_000).collect::<Vec<_>>())
}

#[test]
fn a_member_reports_a_compacted_retry_topic_and_retries_what_is_too_large_for_it() {
    let operator = Operator::with_clusters();
    let name = deployment(&operator, "retry", " --config cleanup.policy=compact");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let zms = connect(&operator.registry).await;
        let calls = Recorder::new();
        let member = subscribe(&zms, &name, &calls).await;
        zms.send(&name, large()).await.unwrap();
        zms.send(&name, Message::new("1").key("k")).await.unwrap();
        eventually("the message ends as a dead letter", || member.inspect().counts.dead_lettered == 1).await;
        eventually("both are committed", || member.inspect().partitions[0].committed == Some(2)).await;
        assert_eq!(calls.count(), 3);
        eventually("the health has both causes", || {
            let Health::Degraded { causes } = member.health() else { return false };
            ["is compacted", "max.message.bytes"].iter().all(|text| {
                causes.iter().any(|it| matches!(it, Cause::RetryTopic { reason } if reason.contains(text)))
            })
        })
        .await;
        zms.close(TIMEOUT).await.unwrap();
    });
}

/// Runs a member until a message is blocked, and prints that line of its log.
#[tokio::main]
async fn run_until_blocked(argument: &str) {
    let log = Log::at(tracing::Level::WARN);
    let (registry, name) = argument.split_once(' ').unwrap();
    let zms = connect(registry).await;
    let _member = subscribe(&zms, name, &Recorder::new()).await;
    zms.send(name, large()).await.unwrap();
    eventually("the message is blocked", || log.lines(BLOCKED) == 1).await;
    zms.close(TIMEOUT).await.unwrap();
    println!("{}", log.text());
}

#[test]
fn the_manuals_remedy_skips_a_blocked_retry_and_no_other_message() {
    if let Some(argument) = isolation::argument() {
        return run_until_blocked(&argument);
    }
    let operator = Operator::with_clusters();
    let name = deployment(&operator, "dlq", "");
    let log =
        isolation::run_isolated("retry_topic::the_manuals_remedy", &format!("{} {name}", operator.registry));
    let line = log.lines().find(|line| line.contains(BLOCKED)).unwrap();
    let mut fields = BTreeMap::new();
    for (field, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
        fields.entry(field).or_insert(value);
    }
    assert_eq!(fields["original"], format!("{name}/0@0"));
    operator.feed(&["produce", &name], "1\n").expect(0);

    let remedy = scripts("docs/troubleshooting.md").into_iter().find(|it| it.contains("--to 18")).unwrap();
    let remedy = remedy
        .replace("offsets retry.billing", &format!("offsets {}", fields["group"]))
        .replace("--topic retry.billing", &format!("--topic {}", fields["topic"]))
        .replace("--partition 7", &format!("--partition {}", fields["partition"]))
        .replace("--to 18", &format!("--to {}", fields["offset"].parse::<i64>().unwrap() + 1));
    operator.paste(&remedy).expect(0);
    assert_eq!(operator.json(&["group", "lag", &name, "-o", "json"])[0]["waitingRetries"], 0);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let zms = connect(&operator.registry).await;
        let calls = Recorder::new();
        let member = subscribe(&zms, &name, &calls).await;
        calls.at_least(1).await;
        eventually("the member is healthy", || member.health() == Health::Healthy).await;
        zms.close(TIMEOUT).await.unwrap();
        assert_eq!(calls.numbers(), [1]);
    });
}
