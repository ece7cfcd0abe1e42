//! Admin requests and invalid configurations.

use std::thread;

use super::*;
use crate::{
    engine::{LogRange, NewTopic, TopicInfo},
    kafka::{admin::KafkaAdmin, offsets::known_log_ranges, tokens::TokenCache},
};

#[test]
fn clusters_have_ids_of_their_own() {
    let (a, b) = (cluster_with("orders", 1), cluster_with("orders", 1));
    let id = admin(&a).cluster_id(TIMEOUT).unwrap();
    assert_eq!(admin(&a).cluster_id(TIMEOUT).unwrap(), id);
    assert_ne!(admin(&b).cluster_id(TIMEOUT).unwrap(), id);
}

#[test]
fn a_topic_is_described_and_a_missing_one_is_none() {
    let cluster = MockCluster::start(2).unwrap();
    cluster.create_topic("orders", 3).unwrap();
    let admin = admin(&cluster);
    let info = TopicInfo { partitions: 3, leaderless: Vec::new(), replication: 2 };
    assert_eq!(admin.topic(&topic("orders"), TIMEOUT).unwrap(), Some(info));
    assert_eq!(admin.topic(&topic("other"), TIMEOUT).unwrap(), None);
    let error = admin.log_ranges(&topic("other"), TIMEOUT).unwrap_err();
    assert_eq!(error.kind, FailureKind::UnknownTopic);
}

#[test]
fn logs_have_ranges() {
    let cluster = cluster_with("orders", 2);
    fill(&cluster, 1, 0..7);
    let ranges = admin(&cluster).log_ranges(&topic("orders"), TIMEOUT).unwrap();
    assert_eq!(ranges, [LogRange { low: 0, high: 0 }, LogRange { low: 0, high: 7 }]);
}

#[test]
fn fetching_a_groups_offsets_causes_no_rebalance() {
    let cluster = cluster_with("orders", 2);
    let mut member = Member::join_steady(&cluster, Listener::passive());
    member.hold(2);
    let assignments = member.listener.assignments();
    for _ in 0..3 {
        assert_eq!(admin(&cluster).committed(&group(), &topic("orders"), TIMEOUT).unwrap(), []);
        for _ in 0..10 {
            member.poll();
        }
    }
    assert_eq!(member.listener.assignments(), assignments);
    assert_eq!(member.listener.held().len(), 2);
    member.client.close();
}

#[test]
fn requests_to_an_unreachable_cluster_time_out() {
    let cluster = cluster_with("orders", 1);
    cluster.all_brokers_down().unwrap();
    let admin = admin(&cluster);
    let limit = Duration::from_millis(200);
    let new = NewTopic {
        topic: topic("new"),
        partitions: 1,
        replication: None,
        settings: BTreeMap::from([("retention.ms".to_owned(), "1000".to_owned())]),
    };
    let started = Instant::now();
    let errors = [
        admin.cluster_id(limit).map(drop).unwrap_err(),
        admin.topic(&topic("orders"), limit).map(drop).unwrap_err(),
        admin.log_ranges(&topic("orders"), limit).map(drop).unwrap_err(),
        admin.committed(&group(), &topic("orders"), limit).map(drop).unwrap_err(),
        admin.create_topic(&new, limit).unwrap_err(),
        admin.topic_settings(&topic("orders"), limit).map(drop).unwrap_err(),
    ];
    for error in errors {
        assert_eq!(error.kind, FailureKind::Unreachable, "{error}");
    }
    assert!(started.elapsed() < TIMEOUT);
}

#[test]
fn log_ranges_fails_if_the_leader_is_unreachable() {
    let (cluster, member) = with_member(2);
    assert_eq!(member.client.log_ranges(&[0, 1], TIMEOUT).unwrap().len(), 2, "its leaders are known");
    cluster.all_brokers_down().unwrap();
    let error = member.client.log_ranges(&[0, 1], Duration::from_millis(200)).unwrap_err();
    assert_eq!(error.kind, FailureKind::Unreachable, "{error}");
}

/// librdkafka then looks up the leaders, and metadata for any topic wakes the lookups of all others.
#[test]
fn concurrent_offset_requests_with_unknown_leaders_are_safe() {
    const THREADS: usize = 4;
    let cluster = cluster_with("orders", 1);
    let admin = KafkaAdmin::open(&spec(&cluster), &TokenCache::default()).unwrap();
    let client = admin.client();
    thread::scope(|scope| {
        for asker in 0..THREADS {
            scope.spawn(move || {
                for number in 0..500 {
                    let topic = format!("missing-{asker}-{number}");
                    known_log_ranges(client, &topic, &[0], TIMEOUT).unwrap_err();
                }
            });
        }
    });
    assert_eq!(known_log_ranges(client, "orders", &[0], TIMEOUT).unwrap().0.len(), 1);
}

fn opened(properties: &[(&str, &str)]) -> Result<(), OpenError> {
    let cluster = cluster_with("orders", 1);
    KafkaEngine::new().open_producer(&producer_spec(spec(&cluster), owned(properties))).map(drop)
}

fn refused(properties: &[(&str, &str)]) -> OpenError {
    opened(properties).unwrap_err()
}

#[test]
fn a_reconnect_backoff_above_the_default_maximum_is_accepted() {
    opened(&[("reconnect.backoff.ms", "5000")]).unwrap();
    opened(&[("reconnect.backoff.max.ms", "60000")]).unwrap();
    refused(&[("reconnect.backoff.ms", "5000"), ("reconnect.backoff.max.ms", "2000")]);
}

#[test]
fn a_refused_configuration_says_why() {
    let unknown = refused(&[("no.such.thing", "1")]).to_string();
    assert!(unknown.contains("no.such.thing") && unknown.contains("mock"), "{unknown}");
    let range = refused(&[("linger.ms", "-7")]).to_string();
    assert!(range.contains("linger.ms"), "{range}");
}

/// librdkafka finds these after it has copied the configuration, which the SDK then has to release.
#[test]
#[cfg(feature = "ssl")]
fn an_unusable_certificate_is_refused() {
    for property in ["ssl.ca.location", "ssl.certificate.location", "ssl.key.pem"] {
        let security = [("security.protocol", "SASL_SSL"), ("sasl.mechanism", "OAUTHBEARER")];
        let error = refused(&[security[0], security[1], (property, "/dev/null")]);
        assert!(error.to_string().contains(property), "{error}");
    }
}

#[test]
fn no_value_that_may_be_secret_is_shown() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, b"hunter2").unwrap();
    let reference = format!("${{file:{}}}", file.path().display());
    let error = refused(&[("acks", &reference)]);
    let shown = format!("{error} {error:?}");
    assert!(shown.contains("acks") && !shown.contains("hunter2"), "{shown}");
    let missing = refused(&[("sasl.password", "${env:ZMS_SURELY_NOT_SET}")]);
    assert!(matches!(
        missing,
        OpenError::Secret { property, reference, .. }
            if property == "sasl.password" && reference == "${env:ZMS_SURELY_NOT_SET}"
    ));
}

#[test]
fn what_the_sdk_relies_on_cannot_be_set_otherwise() {
    let cluster = filled(1, 5);
    let properties = fast_and(&[
        ("enable.auto.commit", "true"),
        ("enable.auto.offset.store", "true"),
        ("auto.commit.interval.ms", "10"),
        ("group.id", "other"),
    ]);
    let mut member = Member::join_with(&cluster, Listener::passive(), &properties);
    member.receive(5);
    member.client.close();
    assert_eq!(admin(&cluster).committed(&group(), &topic("orders"), TIMEOUT).unwrap(), []);
}

#[test]
fn offsets_can_be_set_for_an_empty_group() {
    let cluster = cluster_with("orders", 2);
    let admin = admin(&cluster);
    let at = |partition, offset| CommittedOffset { partition, offset, metadata: "note".to_owned() };
    let positions = [at(0, 7), at(1, 9)];
    admin.set_positions(&group(), &topic("orders"), &positions, TIMEOUT).unwrap();
    assert_eq!(admin.committed(&group(), &topic("orders"), TIMEOUT).unwrap(), positions);
}
