use super::{
    ConsumeFrom::{Earliest, Latest, Timestamp},
    GroupHistory::{Established, Migrating, New, Started, Switched},
    StartNotice::{BeyondLogEnd, Deleted, PassedOver, TopicRecreated},
    *,
};

const ANY_POLICY: &[ConsumeFrom] = &[Earliest, Latest, Timestamp(7)];
/// Partition 1 existed at the group's first assignment.
const ORIGINAL: GroupHistory<'_> = Started(GroupStart { timestamp_ms: 500, partitions: 2 });
/// Partition 1 was added later.
const ADDED: GroupHistory<'_> = Started(GroupStart { timestamp_ms: 500, partitions: 1 });
const ANY_HISTORY: &[GroupHistory<'_>] =
    &[New, ORIGINAL, ADDED, Established, Switched(&[0, 40]), GroupHistory::TopicRecreated];

/// Partition 1 of the topic with id `a`. Every timestamp resolves to offset 50.
fn query(committed: Option<(i64, &str)>) -> StartQuery<'_> {
    StartQuery {
        partition: 1,
        log: 10..100,
        topic_id: TopicId::new(0xa),
        cluster: Some(ClusterHash::of("here")),
        committed: committed.map(|(offset, metadata)| ObservedCommit {
            offset,
            metadata,
            is_explicit: false,
        }),
        consume_from: Latest,
        history: New,
        timestamp_offset: Some(50),
    }
}

fn migration(start_at: &[i64]) -> StartRule {
    StartRule {
        tag: StartTag::new("m2").unwrap(),
        start_at: start_at.to_vec(),
        aborted: vec!["m1".to_owned()],
    }
}

#[test]
fn decision_table() {
    let rules = [migration(&[0, 50]), migration(&[0, 200]), migration(&[0])];
    let [at_50, at_200, unlisted] = rules.each_ref().map(|rule| [Migrating(rule)]);
    #[rustfmt::skip]
    let table = [
        // committed offset and metadata, log,    topic id, consumeFrom, history,   start, notice
        (Some((10, "")),                10..100, 0xa, ANY_POLICY,      ANY_HISTORY, 10,  None),
        (Some((100, "")),               10..100, 0xa, ANY_POLICY,      ANY_HISTORY, 100, None),
        (Some((3, "")),                 10..100, 0xa, ANY_POLICY,      ANY_HISTORY, 10,  Some(Deleted(7))),
        (Some((3, "")),                 10..10,  0,   ANY_POLICY,      ANY_HISTORY, 10,  Some(Deleted(7))),
        (Some((1000, "")),              0..10,   0xa, ANY_POLICY,      ANY_HISTORY, 0,   Some(BeyondLogEnd(1000))),
        (Some((1, "")),                 0..0,    0,   ANY_POLICY,      ANY_HISTORY, 0,   Some(BeyondLogEnd(1))),
        (Some((5, "zms1 topic:a@5")),   0..11,   0xa, ANY_POLICY,      ANY_HISTORY, 5,   None),
        (Some((5, "zms1 topic:a@5")),   0..11,   0xb, ANY_POLICY,      ANY_HISTORY, 0,   Some(TopicRecreated)),
        (Some((5, "zms1 topic:a@5")),   0..2,    0xb, ANY_POLICY,      ANY_HISTORY, 0,   Some(TopicRecreated)),
        (Some((5, "zms1 topic:a@5")),   0..11,   0,   ANY_POLICY,      ANY_HISTORY, 5,   None),
        (Some((5, "zms1 topic:a@9")),   0..11,   0xb, ANY_POLICY,      ANY_HISTORY, 5,   None),
        (None,                          10..100, 0xa, &[Earliest],     &[New, ORIGINAL], 10, None),
        (None,                          10..100, 0xa, &[Latest],       &[New],      100, Some(PassedOver(90))),
        (None,                          10..10,  0xa, &[Latest],       &[New],      10,  None),
        (None,                          10..100, 0xa, &[Latest],       &[ORIGINAL], 50,  Some(PassedOver(40))),
        (None,                          10..100, 0xa, &[Timestamp(7)], &[New, ORIGINAL], 50, Some(PassedOver(40))),
        (None,                          60..100, 0xa, &[Timestamp(7)], &[New],      60,  None),
        (None,                          10..20,  0xa, &[Timestamp(7)], &[New],      50,  Some(PassedOver(40))),
        (None,                          0..5,    0xa, ANY_POLICY,      &[ADDED, Established], 0, None),
        (None,                          0..11,   0xb, ANY_POLICY,      &[GroupHistory::TopicRecreated], 0, Some(TopicRecreated)),
        (None,                          10..100, 0xa, ANY_POLICY,      &[Switched(&[]), Switched(&[0, -1])], 10, None),
        (None,                          10..100, 0xa, ANY_POLICY,      &[Switched(&[0, 40])], 40, None),
        (None,                          10..100, 0xa, ANY_POLICY,      &[Switched(&[0, 5])], 10, Some(Deleted(5))),
        (None,                          10..100, 0xa, ANY_POLICY,      &at_50,      50,  None),
        (Some((30, "")),                10..100, 0xa, ANY_POLICY,      &at_50,      50,  None),
        (Some((60, "")),                10..100, 0xa, ANY_POLICY,      &at_50,      60,  None),
        (Some((60, "zms1 start:m1")),   10..100, 0xa, ANY_POLICY,      &at_50,      50,  None),
        (Some((60, "zms1 topic:a@60")), 10..100, 0xb, ANY_POLICY,      &at_50,      50,  None),
        (None,                          10..100, 0xa, ANY_POLICY,      &at_200,     10,  Some(BeyondLogEnd(200))),
        (None,                          0..100,  0xa, ANY_POLICY,      &unlisted,   0,   None),
    ];
    for (committed, log, id, policies, histories, offset, notice) in table {
        for &consume_from in policies {
            for &history in histories {
                let (log, topic_id) = (log.clone(), TopicId::new(id));
                let query = StartQuery { log, topic_id, consume_from, history, ..query(committed) };
                let start = query.decide();
                assert_eq!((start.offset, start.notice), (offset, notice), "{query:?}");
                let unchanged =
                    committed.map(|(committed, _)| committed).filter(|committed| *committed == offset);
                assert_eq!(start.committed, unchanged, "{query:?}");
            }
        }
    }
}

#[test]
fn a_commit_for_another_topic_is_trusted_only_if_it_names_another_cluster() {
    let progress = CommitMetadata { start: None, done: [62].into_iter().collect() }.encode(60, 4000);
    let decide = |written_on: Option<&str>, history| {
        let cluster = written_on.map(ClusterHash::of);
        let context = CommitContext { topic_id: TopicId::new(0xb), cluster, group_start: None };
        let metadata = context.append_to(60, &progress);
        StartQuery { history, ..query(Some((60, &metadata))) }.decide()
    };
    let rule = migration(&[0, 50]);
    for &history in ANY_HISTORY {
        let without_done_offsets = StartOffset { committed: Some(60), ..StartOffset::uncommitted(60) };
        assert_eq!(decide(Some("there"), history), without_done_offsets);
        for written_on in [Some("here"), None] {
            let start = decide(written_on, history);
            assert_eq!((start.offset, start.notice), (10, Some(TopicRecreated)));
        }
    }
    assert_eq!(decide(Some("there"), Migrating(&rule)).offset, 50);
}

#[test]
fn a_timestamp_is_never_later_than_the_first_assignment() {
    let timestamp = |consume_from, history| StartQuery { consume_from, history, ..query(None) }.timestamp();
    assert_eq!(timestamp(Latest, ORIGINAL), Some(500));
    assert_eq!(timestamp(Timestamp(900), ORIGINAL), Some(500));
    assert_eq!(timestamp(Timestamp(7), ORIGINAL), Some(7));
    let after_last_record =
        StartQuery { consume_from: Timestamp(900), timestamp_offset: None, ..query(None) };
    assert_eq!(after_last_record.decide().offset, 100);
}

#[test]
fn an_explicit_offset_outside_the_log_starts_at_the_nearest_end() {
    let start = |offset| {
        let committed = Some(ObservedCommit { offset, metadata: "", is_explicit: true });
        let start = StartQuery { committed, ..query(None) }.decide();
        (start.offset, start.notice)
    };
    assert_eq!(start(i64::MAX), (100, Some(PassedOver(90))));
    assert_eq!(start(i64::MIN), (10, Some(Deleted(10))));
}

#[test]
fn a_migration_tag_is_set_on_a_new_start_and_kept_on_a_committed_one() {
    let rule = migration(&[0, 50]);
    let tag = |committed| StartQuery { history: Migrating(&rule), ..query(committed) }.decide().tag;
    assert_eq!(tag(None), Some(rule.tag.clone()));
    assert_eq!(tag(Some((50, "zms1 start:m2"))), Some(rule.tag.clone()));
    assert_eq!(tag(Some((60, ""))), None);
}

#[test]
fn handled_offsets_are_kept_only_with_their_own_offset_and_an_intact_log() {
    let kept = |written_for, offset, done: [i64; 2]| {
        let metadata =
            CommitMetadata { start: None, done: done.into_iter().collect() }.encode(written_for, 4000);
        query(Some((offset, &metadata))).decide().done
    };
    assert_eq!(kept(60, 60, [62, 99]), [62, 99].into_iter().collect());
    assert_eq!(kept(60, 61, [62, 99]), DoneSet::default());
    assert_eq!(kept(60, 60, [62, 100]), DoneSet::default());
    assert_eq!(kept(3, 3, [12, 14]), DoneSet::default());
}
