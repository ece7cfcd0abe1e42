//! A service that has only a Kafka address, and then joins a registry.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use parking_lot::Mutex;
use zms_integration_tests::{
    cli::{Background, Operator, Repeating, assert_contains, assert_found, check, deployment},
    deployment::Deployment,
    kafka::{commit, read_payloads},
    recorder::Recorder,
    services::Shared,
    wait::{TIMEOUT, await_some, await_that, block_on},
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy, Subscriber, Subscription, Zms, consumer::Exhausted,
    status::Health,
};

fn connect_directly() -> Zms {
    block_on(Zms::builder().kafka(Shared::get().a().bootstrap()).connect()).unwrap()
}

#[test]
fn missing_topics_are_named_with_their_commands_and_then_take_retries_and_dead_letters() {
    let (cluster, zms, name) = (Shared::get().a(), connect_directly(), Shared::unique("orders"));
    let calls = Recorder::new();
    let subscribe = |topics: &[&str]| {
        let (calls, policy) =
            (calls.clone(), RetryPolicy::new().attempts(2).via_retry_topic().then(Exhausted::DeadLetter));
        let fail = move |delivery: Delivery| {
            calls.record(&delivery);
            Outcome::Retry
        };
        block_on(zms.subscribe(&name).topics(topics.to_vec()).retry(policy).handle_blocking(fail))
    };
    assert_contains(&subscribe(&[]).unwrap_err().to_string(), "must name its topics");
    let refused = block_on(zms.send(&name, Message::new("0"))).unwrap_err().to_string();
    assert_contains(&refused, "zmsctl topic create");
    let refused = subscribe(&[&name]).unwrap_err().to_string();
    for (prefix, advised, partitions) in [("", "<number>", 2), ("retry.", "18", 18), ("dlq.", "1", 1)] {
        let topic = format!("{prefix}{name}");
        let command = format!("={} zmsctl topic create {topic} --partitions {advised}`", cluster.bootstrap());
        assert_contains(&refused, &command);
        cluster.create_topic(&topic, partitions).unwrap();
    }

    let _subscription = subscribe(&[&name]).unwrap();
    // The producer relies on its last look at the missing topic for a second.
    let receipt = await_some("a send succeeds", || block_on(zms.send(&name, Message::new("0"))).ok());
    assert_eq!(receipt.cluster.as_str(), "unregistered");
    assert_eq!(read_payloads(cluster, &format!("dlq.{name}"), 1), ["0"]);
    assert_eq!(calls.deliveries().iter().map(Delivery::attempt).collect::<Vec<_>>(), [1, 2]);
    await_that("the service is ready", || zms.health().is_ready());
    block_on(zms.close(TIMEOUT)).unwrap();
}

#[test]
fn a_service_joins_a_registry_under_load_and_only_then_follows_a_migration() {
    let (a, b) = (Shared::get().a(), Shared::get().b());
    let fixture = Deployment::between(Operator::new(), a, b);
    let (name, calls) = (fixture.topic.clone(), Recorder::new());
    a.create_topic(&name, 4).unwrap();
    let start = |zms: Zms| -> (Zms, Subscription) {
        let subscriber = zms.subscribe(&name).topics([&name]).property("heartbeat.interval.ms", "200");
        let subscription = block_on(calls.join(subscriber));
        (zms, subscription)
    };
    let mut instances = [start(connect_directly()), start(connect_directly())];
    let (sender, sent) = (Arc::new(Mutex::new(instances[0].0.clone())), Arc::new(AtomicUsize::new(0)));
    let traffic = {
        let (sender, sent, topic) = (Arc::clone(&sender), Arc::clone(&sent), name.clone());
        Repeating::every(Duration::from_millis(10), move || {
            let number = sent.fetch_add(1, SeqCst);
            let message = Message::new(number.to_string()).key((number % 9).to_string());
            block_on(sender.lock().send(&topic, message)).unwrap();
        })
    };

    fixture.done(&format!("cluster add a --bootstrap {}", a.direct_bootstrap()));
    fixture.done(&format!("cluster add b --bootstrap {}", b.direct_bootstrap()));
    fixture.done("cluster import a --match $T");
    for instance in &mut instances {
        let plan = fixture.migrate("--plan -o json").expect(5).json();
        check(&plan, "block", &name);
        let zms = block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect())
            .unwrap();
        let refused = block_on(zms.subscribe(&name).topics(["other"]).handle_blocking(drop)).unwrap_err();
        assert_contains(
            &refused.to_string(),
            &format!("names the topics other, but the group's entry has {name}"),
        );
        *sender.lock() = zms.clone();
        let (old, _subscription) = std::mem::replace(instance, start(zms));
        block_on(old.close(TIMEOUT)).unwrap();
    }
    fixture.migrate("").expect(0);
    await_that("the target is read", || calls.count_where(|it| it.cluster().as_str() == "b") > 0);
    drop(traffic);
    await_that("everything is handled", || calls.count() >= sent.load(SeqCst));
    calls.assert_once(0..sent.load(SeqCst));
    calls.assert_ordered();
    let mut partitions = BTreeMap::new();
    for delivery in calls.deliveries() {
        assert_eq!(
            *partitions.entry(delivery.key_bytes()).or_insert(delivery.partition()),
            delivery.partition()
        );
    }
}

#[test]
fn doctor_says_beforehand_which_records_the_sdk_would_replay() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("produce $T old --partition 1 --count 3");
    commit(fixture.source(), &fixture.topic, &fixture.topic, 0);
    fixture.done("cluster import a --match $T");
    let doctor = || fixture.run("doctor --topic $T -o json").json();
    let (report, subject) = (doctor(), fixture.expand("group $T"));
    assert_found(&report, "note", &subject, "has no offset on partition 1");
    let finding = report["findings"].as_array().unwrap().iter().find(|it| it["subject"] == subject).unwrap();
    assert_contains(finding["found"].as_str().unwrap(), "up to 3 records");
    fixture.done(
        finding["action"].as_str().unwrap().split('`').nth(1).unwrap().strip_prefix("zmsctl ").unwrap(),
    );
    assert!(!doctor().to_string().contains("has no offset on"));
}

fn subscribe_directly(
    fixture: &Deployment,
    options: fn(Subscriber) -> Subscriber,
) -> (Subscription, Recorder) {
    let calls = Recorder::new();
    let subscriber = connect_directly().subscribe(&fixture.topic).topics([&fixture.topic]);
    (block_on(calls.join(options(subscriber))), calls)
}

#[test]
fn a_broadcast_instance_that_has_not_joined_blocks_a_migration() {
    let fixture = deployment("");
    let (_instance, _) = subscribe_directly(&fixture, |subscriber| subscriber.broadcast().instance_id("one"));
    await_that("it has committed", || {
        fixture.done("produce $T new --partition 0");
        fixture.committed(fixture.source(), "$T.one").is_some()
    });
    check(
        &fixture.migrate("--plan -o json").expect(5).json(),
        "block",
        &fixture.expand("plain group $T.one"),
    );
}

#[test]
fn a_service_with_retries_is_not_ready_before_its_retry_topic() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T --retries");
    let (service, _) = subscribe_directly(&fixture, |subscriber| subscriber);
    await_that("it reads the retry topic too", || service.health() == Health::Healthy);
    let plan = fixture.migrate("--accept-restarts --plan -o json").expect(5).json();
    assert_contains(check(&plan, "block", "without a registry")["remedy"].as_str().unwrap(), "ZMS_ZK");
    block_on(service.shutdown(TIMEOUT)).unwrap();

    fixture.delete_offsets(fixture.source(), "$T");
    fixture.run_job(fixture.source(), "$T", "$T");
    fixture.run_job(fixture.source(), "retry.$T", "retry.$T");
    fixture.done("produce retry.$T waiting");
    let migration = fixture.start("");
    await_that("the topic has cut over", || fixture.run("topic show $T -o json").json()["cluster"] == "b");
    await_that("only the retries are left", || {
        let group = fixture.plain_group("$T");
        assert_ne!(group["state"], "ready", "{group:#}");
        group["detail"].as_str().is_some_and(|it| it.contains("not ready for retry."))
    });
    fixture.run_job(fixture.source(), "retry.$T", "retry.$T");
    migration.wait().expect(0);
    fixture.expect_state("$T", "ready");
}

#[test]
fn a_service_that_is_rolled_back_after_a_migration_is_told_to_return() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    let joined = fixture.consume("$T");
    fixture.produce("old\n");
    fixture.migrate("").expect(0);
    fixture.done("produce $T new --partition 0");
    await_that("it has committed on the target", || {
        fixture.committed(fixture.target(), "$T").is_some_and(|(offset, _)| offset == 1)
    });
    joined.stop().expect(0);

    let _rolled_back = subscribe_directly(&fixture, |subscriber| subscriber);
    fixture.run("migrate wait $T --until moved --timeout 1ms").expect(33);
    assert_contains(fixture.expect_state("$T", "ready")["remedy"].as_str().unwrap(), "ZMS_ZK");
}

#[test]
fn a_reader_keeps_its_imported_name_but_cannot_take_that_of_a_group_with_members() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let name = fixture.expand("$T-table");
    let read = |zms: &Zms| block_on(zms.standalone(&fixture.topic).positions_as(&name).handle_blocking(drop));
    let reader = read(&connect_directly()).unwrap();
    fixture.done("produce $T old --partition 0");
    await_that("it has committed", || fixture.committed(fixture.source(), &name).is_some());
    block_on(reader.shutdown(TIMEOUT)).unwrap();
    fixture.done("cluster import a --match $T*");
    assert_contains(&fixture.done("group list"), &name);

    let zms =
        block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect()).unwrap();
    block_on(read(&zms).unwrap().shutdown(TIMEOUT)).unwrap();

    let member = block_on(Recorder::new().join(zms.subscribe(&name)));
    block_on(member.shutdown(TIMEOUT)).unwrap();
    assert_contains(&read(&zms).unwrap_err().to_string(), &format!("names the registered group {name}"));
    block_on(zms.close(TIMEOUT)).unwrap();
}

#[test]
fn zmsctl_serves_a_service_with_only_a_kafka_address() {
    let (cluster, operator, name) = (Shared::get().a(), Operator::new(), Shared::unique("orders"));
    let run = |line: &str| {
        let mut shell = operator.shell(&line.replace("$T", &name));
        Background::start(shell.env_remove("ZMS_ZK").env("ZMS_KAFKA", cluster.bootstrap())).wait()
    };
    run("zmsctl topic create $T --partitions 2").expect(0);
    for _ in 0..2 {
        let added = run("zmsctl group add $T --topic $T --retries --dead-letters").expect(0);
        assert!(!added.stderr.contains("register group"), "{added:?}");
    }
    run("zmsctl produce $T good && zmsctl produce $T bad").expect(0);
    assert_contains(&run("zmsctl topic tail $T --to-end").expect(0).stdout, "good");
    assert_contains(&run("zmsctl group lag $T").expect(3).stderr, "neither members nor offsets");

    let (zms, calls) = (connect_directly(), Recorder::new());
    let recorder = calls.clone();
    let subscriber = zms.subscribe(&name).topics([&name]).retry(RetryPolicy::until_permanent());
    let billing = block_on(subscriber.handle_blocking(move |order: Delivery| {
        recorder.record(&order);
        let is_bad = order.payload() == Some(b"bad") && recorder.count() <= 2;
        if is_bad { Outcome::Permanent("no amount".to_owned()) } else { Outcome::Done }
    }));
    let billing = billing.unwrap();
    block_on(billing.caught_up()).unwrap();
    assert_contains(&run("zmsctl dlq list $T").expect(0).stdout, "no amount");
    let letters = || run("zmsctl group lag $T").expect(0).stderr;
    assert_contains(&letters(), &format!("unreplayed dead letters in dlq.{name}: 1"));
    assert_contains(&run("zmsctl dlq replay $T").expect(0).stderr, "replayed 1 letter");
    assert_contains(&run("zmsctl dlq replay $T").expect(0).stderr, "nothing to replay");
    block_on(billing.caught_up()).unwrap();
    assert_eq!(calls.count(), 3);
    block_on(zms.close(TIMEOUT)).unwrap();
    assert_contains(&letters(), "total lag 0");
    assert_contains(&letters(), &format!("unreplayed dead letters in dlq.{name}: 0"));

    // These would change only the registry in memory.
    for lost in
        ["group set $T --suspend", "group add $T --topic $T", "topic create $T-2 --partitions 1 --register"]
    {
        assert_contains(&run(&format!("zmsctl {lost}")).expect(2).stderr, "no registry given");
    }

    operator.done(&["cluster", "add", "a", "--bootstrap", &cluster.bootstrap()]);
    operator.done(&["cluster", "import", "a", "--match", &format!("*{name}")]);
    assert_contains(&operator.run(&["dlq", "replay", &name]).expect(0).stderr, "nothing to replay");
}
