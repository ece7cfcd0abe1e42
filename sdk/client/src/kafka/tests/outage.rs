//! Cluster outages and recovery.

use std::thread;

use super::*;

#[test]
fn a_member_continues_after_an_outage() {
    let cluster = filled(1, 5);
    let mut member = Member::receiving(&cluster, 5);
    member.client.commit(&[at(0, 5)]).unwrap();
    cluster.all_brokers_down().unwrap();
    member.poll_until("see the outage", |member| !member.errors.is_empty());
    assert!(member.errors.iter().all(|error| error.kind != FailureKind::Fatal), "{:?}", member.errors);
    cluster.all_brokers_up().unwrap();
    fill(&cluster, 0, 5..10);
    member.receive(10);
    assert_eq!(member.texts()[5..], ["5", "6", "7", "8", "9"]);
    member.client.close();
}

#[test]
fn records_accepted_during_an_outage_are_delivered_after_it() {
    let (cluster, producer) = with_producer(1, &[]);
    cluster.all_brokers_down().unwrap();
    let outcomes = Outcomes::new();
    for (number, message) in numbered(0, 0..10).into_iter().enumerate() {
        produce(&*producer, "orders", message, outcomes.report(number)).unwrap();
    }
    cluster.all_brokers_up().unwrap();
    outcomes.assert_delivered(10);
    producer.close(TIMEOUT);
}

#[test]
fn closing_a_member_with_all_brokers_down_ends() {
    let cluster = filled(1, 5);
    let member = Member::receiving(&cluster, 5);
    cluster.all_brokers_down().unwrap();
    let listener = Arc::clone(&member.listener);
    let started = Instant::now();
    member.client.close();
    assert!(started.elapsed() < Duration::from_secs(30), "{:?}", started.elapsed());
    assert!(listener.held().is_empty());
}

#[test]
fn dropping_clients_during_an_outage_does_not_block() {
    let (cluster, member) = with_member(1);
    let producer = producer(&cluster, &[]);
    let asker = admin(&cluster);
    asker.topic(&topic("orders"), TIMEOUT).unwrap();
    cluster.round_trip_time(TIMEOUT).unwrap();
    let outcomes = Outcomes::of(&*producer, 1);
    cluster.all_brokers_down().unwrap();
    // The runtime's only thread drops all clients.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let slowest = runtime.block_on(async {
        let started = Instant::now();
        drop((member.client, producer, asker));
        started.elapsed()
    });
    // A synchronous close would wait for a response or a timeout, which takes many seconds.
    assert!(slowest < Duration::from_secs(10), "{slowest:?}");
    outcomes.next();
}

#[test]
fn a_topic_that_appears_later_is_consumed_then() {
    let cluster = cluster_with("other", 1);
    let properties = fast_and(&[("topic.metadata.refresh.interval.ms", "200")]);
    let mut member = Member::join_with(&cluster, Listener::passive(), &properties);
    member.poll_until("miss the topic", |member| !member.errors.is_empty());
    assert_eq!(member.errors[0].kind, FailureKind::UnknownTopic);
    cluster.create_topic("orders", 1).unwrap();
    fill(&cluster, 0, 0..3);
    member.receive(3);
    member.client.close();
}

#[test]
fn a_refused_fetch_is_reported_and_loses_nothing() {
    let (cluster, mut member) = with_member(1);
    cluster.fail_requests(Api::Fetch, &[BrokerError::TopicDenied; 3]);
    member.poll_until("see the refusal", |member| !member.errors.is_empty());
    assert_eq!(member.errors[0].kind, FailureKind::Denied);
    fill(&cluster, 0, 0..10);
    member.receive(10);
    let expected: Vec<_> = (0..10).map(|number| number.to_string()).collect();
    assert_eq!(member.texts(), expected);
    member.client.close();
}

#[test]
fn a_moved_leader_is_followed() {
    let cluster = MockCluster::start(3).unwrap();
    cluster.create_topic("orders", 1).unwrap();
    let producer = producer(&cluster, &[]);
    let mut member = Member::join(&cluster, Listener::passive());
    for broker in [1, 2, 3, 1] {
        cluster.move_leader("orders", 0, broker).unwrap();
        send_all(&*producer, numbered(0, 0..5));
    }
    member.receive(20);
    assert!(cluster.move_leader("orders", 0, 0).is_err());
    member.client.close();
    producer.close(TIMEOUT);
}

#[test]
fn a_mock_cluster_may_be_dropped_before_its_clients() {
    let (cluster, member) = with_member(1);
    let producer = producer(&cluster, &[]);
    producer.warm(&topic("orders"), TIMEOUT).unwrap();
    thread::spawn(move || drop(cluster)).join().unwrap();
    assert_eq!(producer.close(Duration::from_millis(100)), 0);
    member.client.close();
}

#[test]
fn every_kind_of_client_survives_a_metadata_response_without_brokers() {
    let fenced = crate::kafka::ffi::MockHandle::new(1).unwrap();
    let later = cluster_with("orders", 3);
    later.all_brokers_down().unwrap();
    let bootstrap = format!("{},{}", fenced.bootstrap(), later.bootstrap());
    let cluster = Arc::new(ClusterSpec { bootstrap, ..(*spec(&later)).clone() });
    let engine = KafkaEngine::new();
    let admin = engine.open_admin(&cluster).unwrap();
    let producer = engine.open_producer(&producer_spec(Arc::clone(&cluster), Vec::new())).unwrap();
    let consumer_spec =
        ConsumerSpec { membership: Membership::Group, ..consumer_spec(cluster, "orders", Vec::new()) };
    let consumer = engine.open_consumer(&consumer_spec, Listener::passive()).unwrap();
    let partitions = |timeout| {
        [
            admin.topic(&topic("orders"), timeout).ok().flatten().map(|it| it.partitions),
            producer.warm(&topic("orders"), timeout).ok().map(|it| it.partitions),
            consumer.partitions(timeout).ok().filter(|count| *count > 0),
        ]
    };
    assert_eq!(partitions(TIMEOUT), [None; 3]);
    fenced.fence(1).unwrap();
    assert_eq!(partitions(TIMEOUT), [None; 3]);

    fenced.set_down(1).unwrap();
    later.all_brokers_up().unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while partitions(Duration::from_secs(1)) != [Some(3); 3] {
        assert!(Instant::now() < deadline, "a client has not found its bootstrap servers again");
    }
}
