//! Decodes commit metadata, encodes it again, and resumes an offset tracker from it.
//!
//! The input is `<committed offset> <size limit>`, a line of metadata, and optionally the binary content of a `done:` word,
//! which the target appends with a valid checksum.
#![no_main]

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use libfuzzer_sys::{fuzz_mutator, fuzz_target};
use zms_core::consumer::{
    commit_metadata::{CommitContext, CommitMetadata, DoneSet},
    tracker::{Completed, Delivered, Epoch, Tracker},
};

/// How far above the committed offset the format reaches.
const MAX_DISTANCE: i64 = 1 << 24;
/// Encoding takes time in proportion to the limit.
const MAX_LIMIT: usize = 512;
const BITMAP: u8 = 0;

fuzz_mutator!(|data: &mut [u8], size: usize, max: usize, seed: u32| {
    zms_fuzz::mutate(data, size, max, seed)
});

fuzz_target!(|data: &[u8]| {
    let mut lines = data.splitn(3, |byte| *byte == b'\n');
    let Some((offset, limit)) = lines.next().and_then(numbers) else { return };
    let mut text = String::from_utf8_lossy(lines.next().unwrap_or_default()).into_owned();
    let content = lines.next().and_then(<[u8]>::split_first);
    if let Some((kind, content)) = content {
        text = format!("{text} done:{}", done_word(offset, *kind, content));
    }
    let context = CommitContext::decode(offset, &text);
    let Some(metadata) = CommitMetadata::decode(offset, &text) else { return };
    if let Some((&BITMAP, bits)) = content {
        check_bitmap(offset, bits, &metadata.done);
    }
    check_ranges(offset, &metadata.done);
    check_round_trip(offset, &metadata, context, text.len());
    check_truncation(offset, &metadata, limit);
    check_tracker(offset, &metadata.done, limit);
});

fn numbers(line: &[u8]) -> Option<(i64, usize)> {
    let (offset, limit) = str::from_utf8(line).ok()?.split_once(' ')?;
    Some((offset.parse().ok()?, MAX_LIMIT.min(limit.parse().ok()?)))
}

fn done_word(offset: i64, kind: u8, content: &[u8]) -> String {
    let covered = [&offset.to_be_bytes()[..], &[kind], content].concat();
    let fnv = covered
        .iter()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    URL_SAFE_NO_PAD.encode([&[kind][..], &fnv.to_be_bytes(), content].concat())
}

/// Also fails if [`done_word`] no longer computes the checksum that the parser expects.
fn check_bitmap(offset: i64, bits: &[u8], done: &DoneSet) {
    if offset.checked_add(MAX_DISTANCE).is_some() {
        let bits = bits.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1));
        let expected = (offset..).zip(bits).filter_map(|(offset, is_set)| is_set.then_some(offset));
        assert_eq!(*done, expected.collect());
    }
}

fn check_ranges(offset: i64, done: &DoneSet) {
    let window = offset..=offset.saturating_add(MAX_DISTANCE);
    for range in done.ranges() {
        assert!(
            !range.is_empty() && window.contains(&range.start) && window.contains(&range.end),
            "{range:?}"
        );
    }
    assert!(done.ranges().is_sorted_by(|lower, higher| lower.end < higher.start));
}

/// Whatever was decoded from `len` bytes fits in as many.
fn check_round_trip(offset: i64, metadata: &CommitMetadata, context: CommitContext, len: usize) {
    let progress = metadata.encode(offset, len);
    let text = context.append_to(offset, &progress);
    assert!(
        progress.len() <= len && text.len() <= progress.len() + CommitContext::MAX_LEN && text.is_ascii()
    );
    assert_eq!(CommitMetadata::decode(offset, &text).unwrap_or_default(), *metadata);
    assert_eq!(CommitContext::decode(offset, &text), context);
}

/// Metadata that does not fit may forget done offsets, but a consumer would skip any that it added.
fn check_truncation(offset: i64, metadata: &CommitMetadata, limit: usize) {
    let text = metadata.encode(offset, limit);
    assert!(text.len() <= limit);
    let kept = CommitMetadata::decode(offset, &text).unwrap_or_default().done;
    assert!(kept.ranges().len() <= metadata.done.ranges().len());
    for (kept, all) in kept.ranges().iter().zip(metadata.done.ranges()) {
        assert!(kept.start == all.start && kept.end <= all.end, "{kept:?} is not the start of {all:?}");
    }
}

/// Delivers the next offsets and completes the even ones. A commit must cover no other but those that were done before.
fn check_tracker(start: i64, done: &DoneSet, limit: usize) {
    let mut tracker = Tracker::new(Epoch(1), start, Some(start));
    tracker.resume(done.clone());
    let mut unfinished = Vec::new();
    for offset in start..start.saturating_add(16) {
        let delivered = tracker.deliver(offset, 1, 0);
        assert_eq!(
            delivered,
            if done.contains(offset) { Delivered::AlreadyDone } else { Delivered::Accepted }
        );
        match delivered {
            Delivered::Accepted if offset % 2 == 0 => {
                assert_eq!(tracker.complete(offset), Completed::Counted);
            }
            Delivered::Accepted => unfinished.push(offset),
            _ => {}
        }
    }
    let commit = tracker.current_commit(limit).expect("the tracker is open");
    let committed = CommitMetadata::decode(commit.offset, &commit.metadata).unwrap_or_default().done;
    for offset in unfinished {
        assert!(commit.offset <= offset && !committed.contains(offset), "{commit:?} skips {offset}");
    }
}
