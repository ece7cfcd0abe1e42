//! The names and partitions of a retry topic, as members of versions 0.1.2 and 0.1.3 use them.

use std::time::Duration;

use zms_core::consumer::retry_topic::{LONGEST_DELAY, Layout, PARTITIONS, names_for, partition_for};

#[test]
fn each_delay_has_its_released_partition() {
    let partitions = crate::fixture("0.1.2", "retry-partitions.jsonl");
    assert_eq!(partitions.len(), PARTITIONS);
    let mut shortest = Duration::ZERO;
    let mut longest = Duration::ZERO;
    for line in partitions {
        longest = Duration::from_millis(line["longestDelayMs"].as_u64().unwrap());
        for delay in [shortest, longest] {
            assert_eq!(partition_for(delay), line["partition"], "{delay:?}");
        }
        shortest = longest + Duration::from_millis(1);
    }
    assert_eq!(longest, LONGEST_DELAY);
    assert_eq!(partition_for(Duration::MAX), partition_for(longest));
}

#[test]
fn a_long_delay_waits_in_its_released_stage() {
    let layout = Layout { partitions: PARTITIONS };
    for line in crate::fixture("0.1.3", "retry-stages.jsonl") {
        assert_eq!(layout.partition_for(line["delayMs"].as_u64().unwrap(), 0), line["partition"], "{line}");
    }
}

#[test]
fn the_topic_and_its_reader_have_their_released_names() {
    let (topic, reader) = names_for(&"compat-billing".parse().unwrap()).unwrap();
    assert_eq!([topic.as_str(), reader.as_str()], ["retry.compat-billing"; 2]);
}
