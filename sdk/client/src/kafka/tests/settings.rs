//! The checks of registry settings, compared with librdkafka's own.

use rdkafka::client::DefaultClientContext;
use zms_core::metadata::property::{self, Scope, combination::check_cluster};

use super::{super::config::ClientSettings, *};
use crate::{consumer::check_overrides_on, kafka::ffi::Consumer, kafka::tokens::TokenCache};

fn scoped(scope: Scope, settings: &str) -> BTreeMap<String, String> {
    let all = settings.split(' ').filter_map(|setting| setting.split_once('='));
    let known = all.filter(|(name, _)| property::check(scope, name).is_ok());
    known.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Creates every kind of client.
fn create(mock: &MockCluster, settings: &str) -> Result<(), OpenError> {
    let cluster =
        Arc::new(ClusterSpec { properties: scoped(Scope::Cluster, settings), ..(*spec(mock)).clone() });
    let own = |scope| scoped(scope, settings).into_iter().collect();
    KafkaEngine::new().open_producer(&producer_spec(Arc::clone(&cluster), own(Scope::Producer)))?;
    ClientSettings::admin(&cluster)?
        .for_group("g")
        .open::<_, Consumer<_>>(&TokenCache::default(), DefaultClientContext)?;
    let consumer = ConsumerSpec {
        membership: Membership::Alone,
        ..consumer_spec(cluster, "orders", own(Scope::Consumer))
    };
    KafkaEngine::new().open_consumer(&consumer, Listener::passive()).map(drop)
}

#[test]
fn the_registry_refuses_what_librdkafka_refuses() {
    let mock = cluster_with("orders", 1);
    for (settings, works) in [
        ("fetch.max.bytes=999999", false),
        ("fetch.max.bytes=1000000", true),
        ("fetch.max.bytes=600000 message.max.bytes=600000", true),
        ("fetch.max.bytes=1000000 message.max.bytes=1000001", false),
        ("receive.message.max.bytes=1000511", false),
        ("receive.message.max.bytes=1000512", true),
        ("receive.message.max.bytes=2000511 fetch.max.bytes=2000000", false),
        ("receive.message.max.bytes=2000512 fetch.max.bytes=2000000", true),
        ("reconnect.backoff.ms=10000", true),
        ("reconnect.backoff.ms=10001", false),
        ("reconnect.backoff.max.ms=99", false),
        ("reconnect.backoff.max.ms=99 reconnect.backoff.ms=99", true),
        ("partition.assignment.strategy=range,cooperative-sticky", false),
        ("partition.assignment.strategy=roundrobin,range", true),
        ("partitioner=Murmur2", false),
        ("partitioner=murmur2", true),
        ("socket.timeout.ms=9", false),
        ("socket.keepalive.enable=yes", false),
        ("broker.address.family=V4", true),
        ("security.protocol=TLS", false),
        ("security.protocol=SASL_PLAINTEXT sasl.mechanism=plain", false),
    ] {
        assert_eq!(create(&mock, settings).is_ok(), works, "librdkafka: {settings}");
        let cluster = scoped(Scope::Cluster, settings);
        let accepted = check_cluster(&cluster).is_ok()
            && check_overrides_on(&scoped(Scope::Consumer, settings), &cluster).is_ok()
            && crate::producer::check_overrides(&scoped(Scope::Producer, settings), &cluster).is_ok();
        assert_eq!(accepted, works, "{settings}");
    }
}

#[test]
fn each_feature_that_this_build_lacks_is_named() {
    let mock = cluster_with("orders", 1);
    let built = rdkafka::ClientConfig::new().create_native_config().unwrap().get("builtin.features").unwrap();
    for (settings, feature) in [
        ("compression.type=zstd", "zstd"),
        ("security.protocol=SSL", "ssl"),
        ("security.protocol=SASL_PLAINTEXT sasl.mechanism=SCRAM-SHA-256", "ssl"),
        ("security.protocol=SASL_PLAINTEXT", "gssapi"),
        ("sasl.oauthbearer.method=oidc", "oidc"),
        ("sasl.oauthbearer.client.secret=hunter2", "oidc"),
    ] {
        if !built.contains(feature) {
            let error = create(&mock, settings).unwrap_err().to_string();
            assert!(
                error.contains(&format!("cargo feature `{feature}`")) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}

#[test]
fn a_client_whose_openssl_lacks_authorities_uses_those_of_the_system_unless_it_has_its_own() {
    let mock = MockCluster::start(1).unwrap();
    let location = |own: &[(&str, &str)]| {
        let mut settings = ClientSettings::admin(&spec(&mock)).unwrap();
        settings.put_all(own.iter().copied());
        settings.default_authorities(|| true);
        settings.get("ssl.ca.location").map(str::to_owned)
    };
    assert_eq!(location(&[]).as_deref(), Some("probe"));
    assert_eq!(location(&[("ssl.ca.location", "ca.pem")]).as_deref(), Some("ca.pem"));
}

#[test]
fn requests_end_at_their_timeout_and_connections_are_kept_alive() {
    let mock = cluster_with("orders", 1);
    let producer = |properties: &[(&str, &str)]| {
        let own = properties.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        ClientSettings::producer(&producer_spec(spec(&mock), own.collect())).unwrap()
    };
    for (settings, timeout_ms) in [
        (producer(&[("request.timeout.ms", "10000")]), 11_000),
        (producer(&[("request.timeout.ms", "900000")]), 300_000),
        (producer(&[("request.timeout.ms", "10000"), ("socket.timeout.ms", "700")]), 700),
        (ClientSettings::consumer(&consumer_spec(spec(&mock), "orders", Vec::new())).unwrap(), 30_000),
        (ClientSettings::admin(&spec(&mock)).unwrap(), 60_000),
    ] {
        assert_eq!(settings.value("socket.timeout.ms"), Some(timeout_ms));
        assert_eq!(settings.value("socket.keepalive.enable"), Some(true));
    }
}

fn consumer_settings(
    mock: &MockCluster,
    of_cluster: &[(&str, &str)],
    own: &[(&str, &str)],
) -> ClientSettings {
    let cluster =
        ClusterSpec { properties: owned(of_cluster).into_iter().collect(), ..(*spec(mock)).clone() };
    ClientSettings::consumer(&consumer_spec(Arc::new(cluster), "orders", owned(own))).unwrap()
}

#[test]
fn every_kind_of_reader_checks_checksums() {
    let mock = MockCluster::start(1).unwrap();
    let member = consumer_settings(&mock, &[], &[]);
    let helper = ClientSettings::admin(&spec(&mock)).unwrap().for_group("g");
    for settings in [member.clone().for_backlog(1 << 20, 1 << 20), member, helper] {
        assert_eq!(settings.value("check.crcs"), Some(true));
    }
}

#[test]
fn a_later_layer_overrides_a_property_under_any_of_its_names() {
    let mock = MockCluster::start(1).unwrap();
    for (names, [first, second]) in [
        (["sasl.mechanism", "sasl.mechanisms"], ["SCRAM-SHA-512", "PLAIN"]),
        (["fetch.message.max.bytes", "max.partition.fetch.bytes"], ["1000", "2000"]),
        (["retries", "message.send.max.retries"], ["1", "2"]),
        (["acks", "topic.request.required.acks"], ["0", "1"]),
        (["partitioner", "topic.partitioner"], ["fnv1a", "consistent"]),
    ] {
        for [earlier, later] in [names, [names[1], names[0]]] {
            let settings = consumer_settings(&mock, &[(earlier, first)], &[(later, second)]);
            assert_eq!(names.map(|name| settings.get(name)), [Some(second); 2], "{later}");
        }
    }
    let own = [("metadata.broker.list", "127.0.0.1:1"), ("topic.auto.offset.reset", "latest")];
    let settings = consumer_settings(&mock, &[], &own);
    assert_eq!(own.map(|(name, _)| settings.get(name)), [Some(mock.bootstrap()), Some("earliest")]);
}

#[test]
fn times_stay_in_the_range_in_which_librdkafka_works() {
    let mock = MockCluster::start(1).unwrap();
    for (set, property, effective) in [
        (("topic.metadata.refresh.interval.ms", "600000"), "metadata.max.age.ms", 1_800_000),
        (("topic.metadata.refresh.interval.ms", "900000"), "metadata.max.age.ms", 2_147_483),
        (("topic.metadata.propagation.max.ms", "3600000"), "topic.metadata.propagation.max.ms", 2_147_483),
        (("connections.max.idle.ms", "0"), "connections.max.idle.ms", 0),
        (("connections.max.idle.ms", "1"), "connections.max.idle.ms", 1_000),
        (("session.timeout.ms", "3600000"), "session.timeout.ms", 2_147_483),
        (("session.timeout.ms", "6000"), "heartbeat.interval.ms", 2_000),
        (("heartbeat.interval.ms", "3600000"), "heartbeat.interval.ms", 15_000),
        (("heartbeat.interval.ms", "100"), "heartbeat.interval.ms", 100),
    ] {
        assert_eq!(consumer_settings(&mock, &[], &[set]).value(property), Some(effective), "{set:?}");
    }
}
