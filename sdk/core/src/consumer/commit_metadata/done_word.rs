//! Encodes and decodes the value of the `done:` word.
//!
//! The value is base64 of a one-byte encoding, a four-byte checksum that also covers the committed offset, and the done
//! offsets relative to it. They are a bitmap or run lengths, whichever fits more offsets in the available space.

use std::ops::Range;

use base64::{
    Engine, alphabet,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};

use super::done_set::DoneSet;

/// URL-safe and unpadded. Non-zero trailing bits are accepted.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// A bitmap that starts at the committed offset, lowest bit first.
const BITS: u8 = 0;
/// Pairs of LEB128 numbers: offsets to skip, then offsets that are done.
const RUNS: u8 = 1;
const HEADER_LEN: usize = 5;
/// Offsets this far above the committed offset are neither encoded nor accepted.
const MAX_DISTANCE: i64 = 1 << 24;

/// Returns `None` if there is nothing to encode or nothing fits in `max_chars`.
pub(super) fn encode(position: i64, done: &DoneSet, max_chars: usize) -> Option<String> {
    let max_bytes = decoded_len(max_chars).checked_sub(HEADER_LEN)?;
    let window = position..position.saturating_add(MAX_DISTANCE);
    let bits = bits(&window, done, max_bytes);
    let runs = runs(&window, done, max_bytes);
    let (kind, encoded) = if (runs.offsets, bits.bytes.len()) >= (bits.offsets, runs.bytes.len()) {
        (RUNS, runs)
    } else {
        (BITS, bits)
    };
    if encoded.offsets == 0 {
        return None;
    }
    Some(frame(position, kind, &encoded.bytes))
}

pub(super) fn frame(position: i64, kind: u8, content: &[u8]) -> String {
    let mut bytes = vec![kind];
    bytes.extend(checksum(position, kind, content));
    bytes.extend(content);
    BASE64.encode(bytes)
}

/// Returns `None` unless [`encode`] produced `text` for this offset.
pub(super) fn decode(position: i64, text: &str) -> Option<DoneSet> {
    let bytes = BASE64.decode(text).ok()?;
    let (head, content) = bytes.split_at_checked(HEADER_LEN)?;
    if head[1..] != checksum(position, head[0], content) {
        return None;
    }
    match head[0] {
        BITS => read_bits(position, content),
        RUNS => read_runs(position, content),
        _ => None,
    }
}

/// Returns the number of bytes that fit in `chars` base64 characters.
fn decoded_len(chars: usize) -> usize {
    chars / 4 * 3 + (chars % 4).saturating_sub(1)
}

/// The bytes that fit, and the number of offsets that they cover.
#[derive(Default)]
struct Encoded {
    bytes: Vec<u8>,
    offsets: i64,
}

fn bits(window: &Range<i64>, done: &DoneSet, max_bytes: usize) -> Encoded {
    let max_bits = i64::try_from(max_bytes.saturating_mul(8)).unwrap_or(i64::MAX);
    let window = window.start..window.end.min(window.start.saturating_add(max_bits));
    let mut encoded = Encoded::default();
    for offset in done.ranges().iter().flat_map(|range| clipped(range, &window)) {
        let Ok(bit) = usize::try_from(offset - window.start) else { break };
        encoded.bytes.resize(bit / 8 + 1, 0);
        encoded.bytes[bit / 8] |= 1 << (bit % 8);
        encoded.offsets += 1;
    }
    encoded
}

fn read_bits(position: i64, content: &[u8]) -> Option<DoneSet> {
    let mut done = DoneSet::default();
    for (index, byte) in content.iter().enumerate() {
        for bit in (0..8).filter(|bit| byte >> bit & 1 == 1) {
            let ahead = i64::try_from(index * 8 + bit).ok().filter(|ahead| *ahead < MAX_DISTANCE)?;
            let offset = position.checked_add(ahead)?;
            done.push(offset..offset.checked_add(1)?);
        }
    }
    Some(done)
}

fn runs(window: &Range<i64>, done: &DoneSet, max_bytes: usize) -> Encoded {
    let mut encoded = Encoded::default();
    let mut at = window.start;
    for range in done.ranges().iter().map(|range| clipped(range, window)).filter(|range| !range.is_empty()) {
        let before = encoded.bytes.len();
        write_varint(&mut encoded.bytes, range.start - at);
        write_varint(&mut encoded.bytes, range.end - range.start);
        if encoded.bytes.len() > max_bytes {
            encoded.bytes.truncate(before);
            break;
        }
        encoded.offsets += range.end - range.start;
        at = range.end;
    }
    encoded
}

fn read_runs(position: i64, mut content: &[u8]) -> Option<DoneSet> {
    let mut done = DoneSet::default();
    let mut at = position;
    while !content.is_empty() {
        let start = at.checked_add(read_varint(&mut content)?)?;
        at = start.checked_add(read_varint(&mut content)?)?;
        if at.checked_sub(position)? > MAX_DISTANCE {
            return None;
        }
        done.push(start..at);
    }
    Some(done)
}

fn clipped(range: &Range<i64>, window: &Range<i64>) -> Range<i64> {
    range.start.max(window.start)..range.end.min(window.end)
}

/// `number` must not be negative.
fn write_varint(bytes: &mut Vec<u8>, mut number: i64) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// Returns `None` if the number is truncated or longer than any that the encoder writes.
fn read_varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut number = 0;
    for shift in [0, 7, 14, 21] {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= i64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// FNV-1a. Detects metadata that was truncated, corrupted or copied to another offset, but not tampering.
pub(super) fn checksum(position: i64, kind: u8, content: &[u8]) -> [u8; 4] {
    let all = position.to_be_bytes().into_iter().chain([kind]).chain(content.iter().copied());
    all.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind_of(word: &str) -> u8 {
        BASE64.decode(word).unwrap()[0]
    }

    #[test]
    fn base64_is_url_safe_and_unpadded() {
        for (length, text) in
            ["", "Zg", "Zm8", "Zm9v", "Zm9vYg", "Zm9vYmE", "Zm9vYmFy"].into_iter().enumerate()
        {
            assert_eq!(BASE64.encode(&b"foobar"[..length]), text);
            assert_eq!(BASE64.decode(text).unwrap(), b"foobar"[..length]);
        }
        assert_eq!(BASE64.encode([0xfb, 0xff]), "-_8");
        assert_eq!(BASE64.decode("Zh").unwrap(), b"f", "trailing bits are ignored");
        for text in ["Z", "Zm9vY", "Zm+v", "Zg==", "Zm 9", "Zmé"] {
            assert!(BASE64.decode(text).is_err(), "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn base64_round_trips(bytes in proptest::collection::vec(0..=u8::MAX, 0..100)) {
            let text = BASE64.encode(&bytes);
            assert_eq!(decoded_len(text.len()), bytes.len());
            assert_eq!(BASE64.decode(text).unwrap(), bytes);
        }
    }

    #[test]
    fn long_runs_are_written_as_runs_and_a_mixture_as_bits() {
        let mut long = DoneSet::default();
        long.push(101..20_000);
        let word = encode(100, &long, 1000).unwrap();
        assert_eq!((kind_of(&word), word.len()), (RUNS, 12));
        assert_eq!(decode(100, &word), Some(long));

        let mixed: DoneSet = (0..2000).map(|n| 101 + 2 * n).collect();
        let word = encode(100, &mixed, 1000).unwrap();
        assert_eq!(kind_of(&word), BITS);
        assert_eq!(decode(100, &word), Some(mixed));
    }

    #[test]
    fn the_lowest_offsets_are_kept_when_space_runs_out() {
        let mixed: DoneSet = (0..2000).map(|n| 101 + 2 * n).collect();
        let word = encode(100, &mixed, 40).unwrap();
        assert!(word.len() <= 40, "{word}");
        let encoded = decode(100, &word).unwrap();
        let end = encoded.end().unwrap();
        assert!(end > 250, "{end}");
        assert!((100..end).all(|offset| encoded.contains(offset) == mixed.contains(offset)));
        assert_eq!(encode(100, &mixed, 6), None);
    }

    #[test]
    fn a_word_is_valid_only_for_its_offset() {
        let word = encode(100, &[102, 105].into_iter().collect(), 100).unwrap();
        assert!(decode(100, &word).is_some());
        assert_eq!(decode(101, &word), None);
        assert_eq!(decode(100, &word[..word.len() - 2]), None);
    }

    #[test]
    fn distant_offsets_are_neither_encoded_nor_accepted() {
        let far: DoneSet = [MAX_DISTANCE + 100, MAX_DISTANCE + 101].into_iter().collect();
        assert_eq!(encode(100, &far, 1000), None);
        let decoded = |content: &[u8]| decode(100, &frame(100, RUNS, content));
        assert!(decoded(&[1, 0xff, 0xff, 0xff, 0x07]).is_some());
        assert_eq!(decoded(&[1, 0xff, 0xff, 0xff, 0x7f]), None);
    }
}
