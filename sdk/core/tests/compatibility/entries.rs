//! Cluster, topic and group entries in both formats.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::metadata::{
    BrokerKind, ClusterMeta, ConsumeFrom, Format, GrayRelease, GroupMeta, StatisticsLogger, TopicMeta, path,
};

/// Returns the format, path and data of the entries below `parent`, which are named after their format.
fn released(parent: &str) -> [(Format, String, String); 2] {
    [Format::Json, Format::Properties].map(|format| {
        let (path, data) = crate::znodes().find(|(path, _)| *path == format!("{parent}/{format}")).unwrap();
        (format, path, data)
    })
}

fn table(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn lines(data: &[u8]) -> BTreeSet<&str> {
    str::from_utf8(data).unwrap().lines().collect()
}

fn gate() -> GrayRelease {
    GrayRelease { addresses: vec!["192.0.2.1".to_owned(), "::1".to_owned()], cluster: "b".parse().unwrap() }
}

#[test]
fn clusters_are_read_and_written_as_released() {
    for (format, path, data) in released(path::CLUSTERS) {
        let mut new = ClusterMeta::new(&path, format, "k1:9093,k2:9093");
        new.kafka_id = Some("MkU3OEVB".to_owned());
        new.properties = table(&[("sasl.username", "计费"), ("sasl.password", "${env:PW}")]);
        let expected = match format {
            Format::Json => data.clone(),
            // Version 0.1.0 ignores the key and reads the escapes, both of which are there for ZMS.
            Format::Properties => data.replace("计费", r"\u8ba1\u8d39") + "\nserverIps=",
        };
        assert_eq!(lines(&new.encode()), lines(expected.as_bytes()));

        let read = ClusterMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert_eq!((read.bootstrap, read.broker), (new.bootstrap, BrokerKind::Kafka));
        assert_eq!((read.kafka_id, read.properties), (new.kafka_id, new.properties));
    }
}

#[test]
fn topics_are_read_and_written_as_released() {
    for (format, path, data) in released(path::TOPICS) {
        let mut new = TopicMeta::new(&path, format, "a".parse().unwrap());
        new.gate = Some(gate());
        new.statistics = StatisticsLogger::Disk;
        new.producer = table(&[("linger", "5ms"), ("profile", "throughput")]);
        assert_eq!(new.encode(), data);

        let read = TopicMeta::parse(&path, data.as_bytes()).unwrap().unwrap();
        assert_eq!((read.cluster, read.gate), (new.cluster, new.gate));
        assert_eq!((read.statistics, read.producer), (new.statistics, new.producer));
    }
}

#[test]
fn groups_are_read_and_written_as_released() {
    for (format, path, data) in released(path::GROUPS) {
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
fn entries_with_unknown_fields_are_rewritten_as_released() {
    for (before, after) in crate::pairs(include_str!("../fixtures/0.1.0/rewrites.jsonl"), "before", "after") {
        let mut topic = TopicMeta::parse("/zms/topic/orders", before.as_bytes()).unwrap().unwrap();
        topic.statistics = StatisticsLogger::Disk;
        topic.producer.insert("linger".to_owned(), "5ms".to_owned());
        assert_eq!(topic.encode(), after);
    }
}
