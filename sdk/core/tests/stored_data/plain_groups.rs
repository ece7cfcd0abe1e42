//! The nodes and the start offsets of plain groups, which version 0.1.4 added.

use zms_core::{
    consumer::commit_metadata::{CommitMetadata, StartTag},
    migration::hand_over::PlainGroup,
};

#[test]
fn a_group_is_read_whole_and_written_as_released_in_each_state() {
    let mut groups = Vec::new();
    for (path, data) in crate::znodes("0.1.4").iter().filter(|(path, _)| path.contains("/p-")) {
        let group = PlainGroup::parse(path, data.as_bytes()).unwrap().unwrap();
        assert_eq!(&PlainGroup::path(&"compat-orders".parse().unwrap(), &group.name), path);
        // A later version may add fields.
        let written: serde_json::Value = serde_json::from_slice(&group.encode()).unwrap();
        for (field, value) in data.parse::<serde_json::Value>().unwrap().as_object().unwrap() {
            assert_eq!(&written[field], value, "{field} of {data}");
        }
        groups.push(group);
    }
    assert!(groups.iter().any(|group| group.is_dismissed));
    assert!(groups.iter().any(|group| group.runs_on.as_str() == "b" && group.is_settled()));
}

#[test]
fn a_start_offset_is_told_from_a_commit_of_the_group() {
    let commit = crate::fixture("0.1.4", "commit-metadata.jsonl").remove(0);
    let read =
        CommitMetadata::decode(commit["offset"].as_i64().unwrap(), commit["metadata"].as_str().unwrap());
    assert_eq!(read.unwrap().start, StartTag::new("plain").ok());
}
