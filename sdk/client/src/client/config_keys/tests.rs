use std::{ffi::OsString, io::Write};

use zms_core::consumer::rate::Rate;

use super::*;
#[cfg(not(feature = "zookeeper-tls"))]
use crate::config::ConfigFault;
use crate::{RetryPolicy, consumer::Exhausted};

const EXAMPLE: &str = include_str!("../../../../../examples/zms.toml");

fn read(text: &str, environment: &'static [(&'static str, &'static str)]) -> Result<ZmsBuilder, ConfigError> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    let variable = |name: &str| {
        environment.iter().find(|(known, _)| *known == name).map(|(_, value)| OsString::from(value))
    };
    let mut builder = ZmsBuilder::bare();
    builder.fill(ConfigSource::read(file.path(), &variable))?;
    Ok(builder)
}

/// Returns the error lines without the file name.
fn refused(text: &str, environment: &'static [(&'static str, &'static str)]) -> Vec<String> {
    let error = read(text, environment).unwrap_err();
    let without_file = |line: &str| match line.split_once(':') {
        Some((file, rest)) if file.starts_with('/') => rest.to_owned(),
        _ => line.to_owned(),
    };
    error.to_string().lines().map(without_file).collect()
}

#[test]
fn the_example_has_every_setting_and_is_accepted() {
    let builder = settings(EXAMPLE, &[]);
    for set in ["zk1:2181,zk2:2181/prod", "billing-service", "10.1.2.3", "workers: 16", "DeadLetter"] {
        assert!(builder.contains(set), "{set}: {builder}");
    }
    let names = |section: &str| EXAMPLE.split("\n[").find(|part| part.starts_with(section)).unwrap();
    let general = KEYS.iter().map(|key| ("#", key.name));
    let zookeeper = registry::ZOOKEEPER_KEYS.iter().map(|key| ("zookeeper]", key.name));
    let producer = producer::KEYS.iter().map(|key| ("producer]", key.name));
    let consumer = Configured::names().map(|name| ("consumer]", name));
    for (section, name) in general.chain(zookeeper).chain(producer).chain(consumer) {
        // Keys that need a cargo feature are commented out.
        let is_there =
            [format!("\n{name} = "), format!("\n# {name} = ")].iter().any(|it| names(section).contains(it));
        assert!(is_there, "{section} {name}");
    }
}

#[test]
fn the_environment_wins_over_the_file_and_code_over_both() {
    const ENVIRONMENT: &[(&str, &str)] =
        &[("ZMS_ZK", "from-env:1"), ("ZMS_PRODUCER_MAX_BLOCK", "77ms"), ("ZMS_INSTANCE", "")];
    let file = "instance = 'from-file'\n[zookeeper]\nconnect = 'from-file:1'\n[producer]\nmax_block = '5s'";
    let builder = read(file, ENVIRONMENT).unwrap();
    assert_eq!(builder.zookeeper.connect_string(), "from-env:1");
    let shown = format!("{builder:?}");
    assert!(shown.contains("max_block: 77ms") && shown.contains("from-file"), "{shown}");
    let builder = builder.zookeeper("from-code:1").tune_producer(|options| options.block_size(2048));
    assert_eq!(builder.zookeeper.connect_string(), "from-code:1");
    assert!(format!("{builder:?}").contains("max_block: 77ms"));
}

#[test]
fn all_errors_are_reported_with_their_location_and_range() {
    let file = "\
resolve_timeout = 10
[producer]
bufer = '1MiB'
topic_cap = 101
max_blok = '1s'
[consumer]
drain_limit = '3h'
linger = '5ms'
[zookeper]
connect = 'zk1'
";
    let expected = "a duration such as 20ms, 5s or 2m, from 0s to 1h";
    assert_eq!(refused(file, &[("ZMS_PRODUCER_BUFFER", "lots")]), [
        format!("1: resolve_timeout = \"10\": expected {expected}"),
        "4: producer.topic_cap = \"101\": expected a number from 1 to 100".to_owned(),
        "ZMS_PRODUCER_BUFFER: producer.buffer = \"lots\": expected a size such as 512KiB or 32MiB, from 64KiB to 1TiB"
            .to_owned(),
        format!("7: consumer.drain_limit = \"3h\": expected {expected}"),
        "3: producer.bufer: unknown setting; did you mean buffer?".to_owned(),
        "5: producer.max_blok: unknown setting; did you mean max_block?".to_owned(),
        "8: consumer.linger: unknown setting; valid settings are topics, workers, ordering, work_stealing, stuck_after, max_buffered_messages, \
         max_buffered_bytes, max_ahead, commit_interval, drain_limit, switch_limit, unreachable_limit, attempts, \
         backoff, max_backoff, exhausted, dead_letter_topic, retry_topic, delay, rate_limit, rate_burst, \
         publish_errors, ready_when_caught_up, properties; \
         Kafka client properties such as fetch.min.bytes belong in [consumer.properties]"
            .to_owned(),
        "10: zookeper.connect: unknown setting; did you mean zookeeper.connect?".to_owned(),
    ]);
}

#[test]
fn a_variable_that_is_misspelt_or_in_a_known_section_is_reported() {
    let mut source = ConfigSource::new(&|_| None);
    source.fill(&[], KEYS, &mut ZmsBuilder::bare());
    source.fill(&["producer"], producer::KEYS, &mut producer::ProducerOptions::new());
    let reported = [
        ("ZMS_PRODUCER_BUFER", Some("ZMS_PRODUCER_BUFFER")),
        ("ZMS_PRODUCER_LINGER", None),
        ("ZMS_ZK_HOST", None),
    ];
    let reported = reported.map(|(name, near)| (name.to_owned(), near));
    let others = ["ZMS_PRODUCER_BUFFER", "ZMS_SEED", "PRODUCER_BUFER", "ZMS_KAFKA_A"].map(str::to_owned);
    let names = reported.iter().map(|(name, _)| name.clone()).chain(others);
    assert_eq!(source.unknown_variables(names), reported);
}

#[tokio::test]
async fn a_kafka_address_excludes_that_of_zookeeper() {
    let both = read("kafka = ['k1:9092', 'k2:9092']", &[("ZMS_ZK", "zk1:2181")]).unwrap();
    assert!(both.connect().await.unwrap_err().to_string().contains("both ZooKeeper's address"));
    assert!(
        refused("", &[("ZMS_KAFKA", "k1")])[0]
            .ends_with("expected host:port, or several separated by commas")
    );
    let in_code = ZmsBuilder::bare().kafka("http://k1:9092").connect().await.unwrap_err();
    assert!(in_code.to_string().contains("must be host:port"), "{in_code}");
}

#[test]
fn conflicting_settings_are_reported_with_their_values() {
    let faults = refused("[producer]\nbuffer = '1MiB'\nblock_size = '1MiB'", &[]);
    assert!(
        faults[0].contains("[producer]") && faults[0].contains("block_size is 1048576 bytes"),
        "{faults:?}"
    );
    let faults =
        refused("[producer.properties]\nlingr.ms = 5\n[group.g.properties]\n'fetch.min.byte' = 1", &[]);
    assert!(faults[0].contains("lingr.ms"), "{faults:?}");
    assert!(faults[1].contains("[group.g]") && faults[1].contains("fetch.min.byte"), "{faults:?}");
}

#[cfg(not(feature = "zookeeper-tls"))]
#[test]
fn a_setting_without_its_feature_names_it() {
    let error = read("[zookeeper]\nca = '/ca.pem'", &[("ZMS_ZK_KEY", "/key.pem")]).unwrap_err();
    let features = error.faults().iter().map(|fault| match fault {
        ConfigFault::Feature { key, feature, .. } => (key.as_str(), *feature),
        other => panic!("{other}"),
    });
    let expected = [("zookeeper.ca", "zookeeper-tls"), ("zookeeper.key", "zookeeper-tls")];
    assert_eq!(features.collect::<Vec<_>>(), expected);
    assert!(error.to_string().contains("without the feature zookeeper-tls"), "{error}");
}

#[cfg(feature = "zookeeper-tls")]
#[test]
fn a_client_certificate_needs_its_key_and_the_ca() {
    const KEY: &[(&str, &str)] = &[("ZMS_ZK_KEY", "/key.pem")];
    let complete = "[zookeeper]\ncertificate = '/crt.pem'\nconnect = 'zk1'\nca = '/ca.pem'";
    assert!(read(complete, KEY).is_ok());
    assert!(refused(complete, &[])[0].contains("[zookeeper] ZooKeeper's client certificate needs its key"));
    assert!(refused("", KEY)[0].contains("needs the CA"));
}

#[test]
fn long_keys_and_values_are_shortened_in_errors() {
    let long = "é".repeat(5000);
    for (file, end) in [
        (format!("resolve_timeout = 'x{long}'"), "from 0s to 1h"),
        (format!("['{}']\nx = 1", &long[..2000]), "consumer and group.NAME"),
        (format!("[producer.properties]\n'linger.ms' = '{long}'"), "expected a number"),
    ] {
        let errors = refused(&file, &[]);
        assert!(errors[0].len() < 1200 && errors[0].contains('…') && errors[0].ends_with(end), "{errors:?}");
    }
}

#[tokio::test]
async fn long_names_and_a_java_login_are_refused_with_their_cause() {
    let long = "i".repeat(40_000);
    assert!(refused(&format!("instance = '{long}'"), &[])[0].contains("at most 255 bytes"));
    let builder = ZmsBuilder::bare().kafka("127.0.0.1:9");
    let error = builder.clone().instance(&long).connect().await.unwrap_err();
    assert!(error.to_string().contains("more than the 255 allowed"), "{error}");
    let error = builder.tune_producer(|it| it.client_id(&long)).connect().await.unwrap_err();
    assert!(error.to_string().contains("1 to 1024 bytes"), "{error}");

    let errors = refused("[producer.properties]\n'sasl.jaas.config' = 'password=hunter2'", &[]);
    assert!(errors[0].contains("sasl.username") && !errors[0].contains("hunter2"), "{errors:?}");
}

#[test]
fn a_password_is_never_shown() {
    for file in [
        "[zookeeper]\nauth = 'hunter2'",
        "[zookeeper]\nsasl = 'hunter2'",
        "[zookeeper]\nauth = 'svc:hunter2",
        "[zookeeper]\nauht = 'svc:hunter2'",
    ] {
        assert!(!refused(file, &[]).concat().contains("hunter2"), "{file}");
    }
    let builder =
        read("[zookeeper]\nauth = 'svc:hunter2'\n[producer.properties]\n'sasl.password' = 'hunter2'", &[]);
    assert!(!format!("{:?}", builder.unwrap()).contains("hunter2"));
}

#[test]
fn a_missing_file_is_named() {
    let error = ZmsBuilder::from_config("/surely/not/there.toml").unwrap_err();
    assert!(error.to_string().starts_with("/surely/not/there.toml: "), "{error}");
}

fn settings(text: &str, environment: &'static [(&'static str, &'static str)]) -> String {
    format!("{:?}", read(text, environment).unwrap())
}

#[test]
fn usual_spellings_give_the_same_settings() {
    for (key, usual, plain) in [
        ("producer.buffer", "0x1000000", "16777216"),
        ("producer.buffer", "'32MB'", "32000000"),
        ("producer.buffer", "'1.5GiB'", "'1536MiB'"),
        ("producer.max_block", "'1m30s'", "'90s'"),
        ("producer.max_block", "0", "'0ms'"),
        ("producer.profile", "'Throughput'", "'throughput'"),
        ("consumer.workers", "0o20", "16"),
        ("consumer.workers", "0b101", "5"),
        ("consumer.max_ahead", "'30_000'", "30000"),
        ("consumer.ordering", "'Key'", "'key'"),
        ("consumer.exhausted", "'dead_letter'", "'dead-letter'"),
        ("consumer.exhausted", "'DeadLetter'", "'dead-letter'"),
        ("consumer.properties.security.protocol", "'PLAINTEXT '", "'PLAINTEXT'"),
        ("statistics", "false", "'off'"),
        ("statistics", "true", "'10s'"),
        ("statistics", "5000", "'5s'"),
    ] {
        let with = |value| settings(&format!("{key} = {value}"), &[]);
        assert_eq!(with(usual), with(plain), "{key} = {usual}");
    }
    assert_eq!(settings("", &[("ZMS_INSTANCE", "billing\r\n")]), settings("instance = 'billing'", &[]));
}

#[test]
fn work_stealing_and_stuck_after_come_from_the_file_and_the_environment() {
    const ENVIRONMENT: &[(&str, &str)] =
        &[("ZMS_CONSUMER_WORK_STEALING", "1"), ("ZMS_CONSUMER_STUCK_AFTER", "5min")];
    assert!(settings("", &[]).contains("work_stealing: false, stuck_after: 60s"));
    assert!(settings("", ENVIRONMENT).contains("work_stealing: true, stuck_after: 300s"));
    let file = "[group.billing]\nwork_stealing = true\nstuck_after = '1.5s'";
    assert!(settings(file, &[]).contains("work_stealing: true, stuck_after: 1.5s"));
    assert!(refused("consumer.work_stealing = 'maybe'", &[])[0].ends_with("expected true or false"));
}

#[test]
fn a_group_inherits_and_overrides_retry_and_rate_settings() {
    const ENVIRONMENT: &[(&str, &str)] =
        &[("ZMS_CONSUMER_MAX_BACKOFF", "2min"), ("ZMS_CONSUMER_RATE_LIMIT", "500")];
    let file = "\
[consumer]
attempts = 3
backoff = '1s'
max_backoff = '10s'
rate_limit = 100
[group.billing]
backoff = '1min'
exhausted = 'dead-letter'
dead_letter_topic = 'failed-orders'
rate_limit = 'off'
[group.mail]
rate_burst = 7";
    let consumers = read(file, ENVIRONMENT).unwrap().consumers;
    let (all, billing, mail) =
        (consumers.of(None), consumers.of(Some("billing")), consumers.of(Some("mail")));
    let policy =
        |secs| RetryPolicy::new().attempts(3).backoff(Duration::from_secs(secs), Duration::from_secs(120));
    assert_eq!((&all.retry, &mail.retry), (&policy(1), &policy(1)));
    assert_eq!(billing.retry, policy(60).then(Exhausted::DeadLetter).dead_letter_topic("failed-orders"));
    let rate = |burst: u32| Rate::per_second(500.try_into().unwrap()).burst(burst.try_into().unwrap());
    assert_eq!([all.rate(), billing.rate(), mail.rate()], [Ok(Some(rate(50))), Ok(None), Ok(Some(rate(7)))]);
}

#[test]
fn invalid_retry_and_rate_settings_are_reported() {
    let file = "[group.g]\nrate_limit = 0\ndead_letter_topic = 'a b'\nbackoff = '1min'";
    assert_eq!(
        refused(file, &[("ZMS_CONSUMER_RATE_BURST", "0")]),
        [
            "ZMS_CONSUMER_RATE_BURST: consumer.rate_burst = \"0\": expected a number from 1 to 1000000000",
            "2: group.g.rate_limit = \"0\": expected off, or messages per second from 1 to 1000000000",
            "3: group.g.dead_letter_topic = \"a b\": expected a topic name",
            " [group.g] backoff 60s exceeds max_backoff 30s",
        ]
    );
}

#[test]
fn the_home_directory_is_expanded_and_other_shell_syntax_is_rejected() {
    for home in ["~", "$HOME", "${HOME}"] {
        let builder = read(&format!("state_dir = '{home}/x'"), &[]).unwrap();
        assert_eq!(builder.state_directory, Some(env::home_dir().unwrap().join("x")));
    }
    for directory in ["~billing/x", "$STATE/x", ""] {
        assert!(refused(&format!("state_dir = '{directory}'"), &[])[0].contains("expected a directory"));
    }
}

#[test]
fn a_misplaced_setting_is_reported_with_the_fix() {
    for (file, fix) in [
        ("[group.com.acme.billing]\nworkers = 2", r#"has dots: [group."com.acme.billing"]"#),
        ("[group.com.acme.properties]\nfetch.min.bytes = 2", r#"has dots: [group."com.acme".properties]"#),
        ("[consumer]\nstate_dir = '/x'", "state_dir belongs before the first section"),
    ] {
        let faults = refused(file, &[]);
        assert!(faults[0].ends_with(fix), "{faults:?}");
    }
    assert!(settings("[group.'com.acme.billing']\nworkers = 2", &[]).contains("com.acme.billing"));
}

#[test]
fn control_characters_in_keys_are_escaped() {
    for template in
        ["KEY = 1", "group.KEY.workers = 0", "group.a.KEY.workers = 1", "group.KEY.properties.KEY = 1"]
    {
        let faults = refused(&template.replace("KEY", r#""\u001b]0;title\u0007\n""#), &[]);
        let is_escaped =
            |fault: &String| fault.contains(r"\u{1b}]0;title") && !fault.contains(char::is_control);
        assert!(!faults.is_empty() && faults.iter().all(is_escaped), "{faults:?}");
    }
}

#[test]
fn an_oversized_file_is_rejected() {
    assert!(read(&"#".repeat(1 << 20), &[]).is_ok());
    assert!(refused(&"#".repeat((1 << 20) + 1), &[])[0].contains("larger than the limit of 1024 KiB"));
}

#[cfg(unix)]
#[test]
fn a_variable_that_is_not_utf8_is_an_error() {
    use std::os::unix::ffi::OsStringExt;

    let variable = |name: &str| (name == "ZMS_ZK_AUTH").then(|| OsString::from_vec(b"svc:\xe9".to_vec()));
    let error = ZmsBuilder::bare().fill(ConfigSource::new(&variable)).unwrap_err();
    assert_eq!(error.to_string(), "ZMS_ZK_AUTH: zookeeper.auth = \"…\": expected valid UTF-8");
}
