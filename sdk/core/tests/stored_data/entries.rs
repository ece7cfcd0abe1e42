//! Cluster, topic and group entries in both formats.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::metadata::{
    BrokerKind, ClusterMeta, ConsumeFrom, Format, GrayRelease, GroupMeta, PoolSettings, StatisticsLogger,
    TopicMeta, path,
};

use crate::RELEASES;

/// An entry that is named after its format.
struct Entry {
    release: &'static str,
    format: Format,
    path: String,
    data: String,
}

fn released(parent: &str) -> impl Iterator<Item = Entry> {
    RELEASES.into_iter().flat_map(move |release| {
        [Format::Json, Format::Properties].map(|format| {
            let path = format!("{parent}/{format}");
            Entry { release, format, data: crate::znode(release, &path), path }
        })
    })
}

fn table(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Leaves out the marker of a backup, which is not part of an entry's own encoding.
fn lines(data: &[u8]) -> BTreeSet<&str> {
    str::from_utf8(data).unwrap().lines().filter(|line| !line.starts_with("sdkSettingsSince=")).collect()
}

fn gate() -> GrayRelease {
    GrayRelease { addresses: vec!["192.0.2.1".to_owned(), "::1".to_owned()], cluster: "b".parse().unwrap() }
}

#[test]
fn clusters_are_read_and_written_as_released() {
    for Entry { release, format, path, data } in released(path::CLUSTERS) {
        let mut new = ClusterMeta::new(&path, format, "k1:9093,k2:9093");
        new.kafka_id = Some("MkU3OEVB".to_owned());
        new.properties = table(&[("sasl.username", "计费"), ("sasl.password", "${env:PW}")]);
        if release != "0.1.0" {
            new.bootstrap = "127.0.0.1:1".to_owned();
            new.properties.extend(table(&[("security.protocol", "SASL_SSL"), ("sasl.mechanism", "PLAIN")]));
        }
        let expected = match format {
            // Version 0.1.0 ignores the key and reads the escapes, both of which are there for ZMS.
            Format::Properties if release == "0.1.0" => {
                data.replace("计费", r"\u8ba1\u8d39") + "\nserverIps="
            }
            _ => data.clone(),
        };
        assert_eq!(lines(&new.encode()), lines(expected.as_bytes()));

        let read = ClusterMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert_eq!((read.bootstrap, read.broker), (new.bootstrap, BrokerKind::Kafka));
        assert_eq!((read.kafka_id, read.properties), (new.kafka_id, new.properties));
    }
}

#[test]
fn topics_are_read_and_written_as_released() {
    for Entry { release, format, path, data } in released(path::TOPICS) {
        let mut new = TopicMeta::new(&path, format, "a".parse().unwrap());
        new.gate = (release == "0.1.0").then(gate);
        new.statistics = StatisticsLogger::Disk;
        new.producer = table(&[("linger", "5ms"), ("profile", "throughput")]);
        if release == "0.1.0" {
            assert_eq!(new.encode(), data);
        } else {
            // The standby was set by a second write.
            new = TopicMeta::parse(&path, &new.encode()).unwrap().unwrap();
            new.standby = Some("b".parse().unwrap());
            assert_eq!(lines(&new.encode()), lines(data.as_bytes()));
        }

        let read = TopicMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert_eq!((read.cluster, read.gate, read.standby), (new.cluster, new.gate, new.standby));
        assert_eq!((read.statistics, read.producer), (new.statistics, new.producer));
    }
}

#[test]
fn groups_are_read_and_written_as_released() {
    for Entry { format, path, data, .. } in released(path::GROUPS) {
        let mut new =
            GroupMeta::new(&path, format, format.to_string().parse().unwrap(), "a".parse().unwrap());
        new.gate = Some(gate());
        (new.broadcast, new.suspend) = (true, true);
        new.consume_from = ConsumeFrom::Timestamp(1_714_564_800_000);
        new.consumer = table(&[("sessionTimeout", "10s")]);
        assert_eq!(lines(&new.encode()), lines(data.as_bytes()));

        let read = GroupMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert!(read.broadcast && read.suspend);
        assert_eq!((read.topic, read.cluster, read.gate), (new.topic, new.cluster, new.gate));
        assert_eq!((read.consume_from, read.consumer), (new.consume_from, new.consumer));
    }
}

#[test]
fn a_rocketmq_cluster_is_read_and_written_as_released() {
    let path = "/zms/cluster/r";
    let data = crate::znode("0.1.1", path);
    let mut new = ClusterMeta::new(path, Format::Properties, "127.0.0.1:9876");
    new.broker = BrokerKind::RocketMq;
    assert_eq!(lines(&new.encode()), lines(data.as_bytes()));
    assert_eq!(ClusterMeta::parse(path, data.as_bytes()).unwrap().unwrap().broker, new.broker);
}

#[test]
fn groups_with_several_topics_are_read_and_written_as_released() {
    let topics = ["compat-orders", "compat-payments"]
        .map(|topic| topic.parse::<zms_core::metadata::name::TopicName>().unwrap());
    let mut placements = Vec::new();
    for (path, data) in
        crate::znodes("0.1.1").iter().filter(|(path, _)| path.ends_with("group/compat-ledger"))
    {
        let read = GroupMeta::parse_entry(path, data.as_bytes()).unwrap().unwrap();
        assert_eq!(read.topic_names(), topics);
        assert_eq!(read.encode(), data);
        placements.push(read.per_topic().iter().map(|part| part.cluster.to_string()).collect::<String>());
    }
    // The topics migrated from cluster a to cluster b, one after the other.
    assert_eq!(placements, ["aa", "ba", "bb"]);

    let path = "/zms/consumergroup/compat-ledger";
    let mut new = GroupMeta::new(path, Format::Json, topics[0].clone(), "b".parse().unwrap());
    new.set_topics(&topics);
    assert_eq!(new.encode(), crate::znode("0.1.1", path));
}

#[test]
fn entries_with_unknown_fields_are_rewritten_as_released() {
    for (before, after) in crate::pairs("0.1.0", "rewrites.jsonl", "before", "after") {
        let mut topic = TopicMeta::parse("/zms/topic/orders", before.as_bytes()).unwrap().unwrap();
        topic.statistics = StatisticsLogger::Disk;
        topic.producer.insert("linger".to_owned(), "5ms".to_owned());
        assert_eq!(topic.encode(), after);
    }
}

#[test]
fn pool_settings_are_read_and_written_as_released() {
    let settings =
        PoolSettings { pool: Some("main".to_owned()), max_replicas: Some(12_000), max_rate: Some(300_000) };
    for format in [Format::Json, Format::Properties] {
        let path = format!("{}/{format}", path::CLUSTERS);
        let data = crate::znode("0.1.2", &path);
        let read = ClusterMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert_eq!(read.pool_settings().unwrap(), settings);

        let mut new = ClusterMeta::new(&path, format, "127.0.0.1:1");
        new.set_pool_settings(&settings);
        assert_eq!(lines(&new.encode()), lines(data.as_bytes()));
    }
}

#[test]
fn the_own_topics_of_a_group_are_read_and_written_as_released() {
    for format in [Format::Json, Format::Properties] {
        let path = format!("{}/{format}", path::GROUPS);
        let data = crate::znode("0.1.3", &path);
        let read = GroupMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert_eq!(read.retry_topic, Some(format!("retry.{format}").parse().unwrap()));
        assert_eq!(read.dead_letter_topic, Some("compat-failed".parse().unwrap()));
        assert_eq!(lines(&read.encode()), lines(data.as_bytes()));
    }
}

#[test]
fn the_producer_expiration_of_a_cluster_is_read_and_written_as_released() {
    for format in [Format::Json, Format::Properties] {
        let path = format!("{}/{format}", path::CLUSTERS);
        let data = crate::znode("0.1.4", &path);
        let read = ClusterMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert_eq!(read.producer_expiration(), Some(std::time::Duration::from_secs(60)));
        assert_eq!(lines(&read.encode()), lines(data.as_bytes()));
    }
}
