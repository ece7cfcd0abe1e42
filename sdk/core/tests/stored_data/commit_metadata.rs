//! The `zms1` metadata of committed offsets, as read back from a broker.

use zms_core::consumer::commit_metadata::{CommitContext, CommitMetadata, DoneSet, StartTag};

#[test]
fn released_metadata_is_read_whole_and_written_unchanged() {
    let runs = (11..300).filter(|&offset| offset != 200).collect();
    let bits = (270..300).filter(|offset| offset % 3 != 0).collect();
    for (offset, text, start, done) in [
        (10, "zms1 done:AXl049MBvQEBYw", None, runs),
        (270, "zms1 done:AIZX4GK2bds2", None, bits),
        (0, "zms1 start:m50d3e5864f7308a6", StartTag::new("m50d3e5864f7308a6").ok(), DoneSet::default()),
    ] {
        let progress = CommitMetadata { start, done };
        assert_eq!(progress.encode(offset, 4_000), text);
        assert_eq!(CommitMetadata::decode(offset, text), Some(progress));
    }
}

#[test]
fn released_metadata_with_a_context_is_read_whole_and_written_unchanged() {
    let commits = crate::fixture("0.1.1", "commit-metadata.jsonl");
    assert_eq!(commits.len(), 4);
    for commit in commits {
        let offset = commit["offset"].as_i64().unwrap();
        let text = commit["metadata"].as_str().unwrap();
        let progress = CommitMetadata::decode(offset, text).unwrap().encode(offset, 4_000);
        assert_eq!(CommitContext::decode(offset, text).append_to(offset, &progress), text);
    }
}

#[test]
fn the_start_offset_of_a_plain_group_and_the_mark_of_a_reader_without_a_registry_round_trip() {
    for commit in crate::fixture("0.1.5", "commit-metadata.jsonl") {
        let offset = commit["offset"].as_i64().unwrap();
        let text = commit["metadata"].as_str().unwrap();
        let written = if commit["of"] == "plain start" {
            let tag = StartTag::of_commit(offset, text).unwrap();
            assert!(tag.is_of_plain_group());
            tag.to_metadata()
        } else {
            let progress = CommitMetadata::decode(offset, text).unwrap().encode(offset, 4_000);
            let words = CommitContext::decode(offset, text).append_to(offset, &progress);
            CommitMetadata::marked(words, CommitMetadata::is_without_registry(text))
        };
        assert_eq!(written, text);
    }
}
