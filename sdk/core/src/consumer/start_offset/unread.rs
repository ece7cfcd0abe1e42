//! Determines the offsets that a group has yet to read.

use std::ops::Range;

/// Returns the offsets of `log` that a consumer reads if it starts from `position`.
///
/// The position is the group's committed offset, or the offset that a migration or a start policy gives it.
/// If the group has no position, or the position is outside the log, the whole log is unread, because
/// [`StartQuery::decide`](super::StartQuery::decide) then chooses the log start.
///
/// Read the log end after the position. A running group may have committed beyond an older log end.
pub fn unread_offsets(position: Option<i64>, log: Range<i64>) -> Range<i64> {
    position.filter(|offset| (log.start..=log.end).contains(offset)).unwrap_or(log.start)..log.end
}

#[cfg(test)]
mod tests {
    use proptest::{option, prelude::*, sample::select};

    use super::*;
    use crate::{
        consumer::{
            commit_metadata::{GroupStart, StartTag},
            start_offset::{GroupHistory, ObservedCommit, StartQuery, StartRule},
        },
        metadata::ConsumeFrom,
    };

    proptest! {
        #[test]
        fn the_unread_offsets_begin_where_a_consumer_starts(
            log in (0_i64..6, 0_i64..6).prop_map(|(start, length)| start..start + length),
            committed in option::of(-2_i64..14),
            arrival in 0_i64..14,
            timestamp_offset in option::of(0_i64..14),
            consume_from in select(vec![ConsumeFrom::Earliest, ConsumeFrom::Latest, ConsumeFrom::Timestamp(7)]),
        ) {
            let tag = StartTag::new("m1").unwrap();
            let rule = StartRule { tag, start_at: vec![arrival], aborted: Vec::new() };
            let may_skip = committed.is_none() && consume_from != ConsumeFrom::Earliest;
            for (history, position, is_exact) in [
                (GroupHistory::New, committed, !may_skip),
                (GroupHistory::Started(GroupStart { timestamp_ms: 5, partitions: 1 }), committed, !may_skip),
                (GroupHistory::Established, committed, true),
                (GroupHistory::TopicRecreated, committed, true),
                (GroupHistory::Switched(&rule.start_at), committed.or(Some(arrival)), true),
                (GroupHistory::Migrating(&rule), committed.max(Some(arrival)), true),
            ] {
                let commit = |offset| ObservedCommit { offset, metadata: "", is_explicit: false };
                let query = StartQuery {
                    partition: 0,
                    log: log.clone(),
                    topic_id: None,
                    cluster: None,
                    committed: committed.map(commit),
                    consume_from,
                    history,
                    timestamp_offset,
                };
                let read = query.decide().offset..log.end;
                let unread = unread_offsets(position, log.clone());
                prop_assert!(read.clone().all(|offset| unread.contains(&offset)), "{query:?}");
                prop_assert!(!is_exact || read == unread, "{query:?}");
            }
        }
    }
}
