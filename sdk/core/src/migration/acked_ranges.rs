//! The offsets of a producer's recent records, which it publishes when it pauses.

use std::{collections::BTreeMap, ops::Range};

use rangemap::RangeSet;

use crate::metadata::json_tree::Value;

/// The source offsets that the brokers have recently acknowledged to a producer, by partition.
///
/// The coordinator attributes every other offset to an unregistered producer. Leaving offsets out is therefore safe, and
/// only lengthens the pause.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct AckedRanges(BTreeMap<usize, RangeSet<i64>>);

impl AckedRanges {
    /// Adds offsets of a partition.
    pub fn insert(&mut self, partition: usize, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.0.entry(partition).or_default().insert(offsets);
        }
    }

    /// Returns the offsets of a partition in ascending order, with adjacent ranges merged.
    pub fn of_partition(&self, partition: usize) -> impl Iterator<Item = Range<i64>> {
        self.0.get(&partition).into_iter().flat_map(RangeSet::iter).cloned()
    }

    /// Returns `true` if there are no offsets.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes an array for each partition: its number, and for each range the distance from the previous one and the length.
    pub(super) fn to_value(&self) -> Value {
        let partitions = self.0.iter().filter_map(|(partition, ranges)| {
            let (mut numbers, mut end) = (vec![i64::try_from(*partition).ok()?], 0);
            for range in ranges.iter() {
                numbers.extend([range.start - end, range.end - range.start]);
                end = range.end;
            }
            Some(Value::from(numbers))
        });
        partitions.collect::<Vec<_>>().into()
    }

    pub(super) fn from_value(value: &Value) -> Option<Self> {
        let mut ranges = Self::default();
        for numbers in value.as_array()? {
            let numbers = numbers.as_array()?.iter().map(|it| it.as_i64().filter(|number| *number >= 0));
            let numbers: Vec<i64> = numbers.collect::<Option<_>>()?;
            let (partition, pairs) = numbers.split_first()?;
            let mut end = 0_i64;
            for pair in pairs.chunks(2) {
                let start = end.checked_add(pair[0])?;
                end = start.checked_add(*pair.get(1)?)?;
                ranges.insert(usize::try_from(*partition).ok()?, start..end);
            }
        }
        Some(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::registration::{RegistrationData, Role, parse_acked_ranges};

    fn producer() -> RegistrationData {
        RegistrationData::new(Role::Producer)
    }

    #[test]
    fn ranges_are_stored_beside_the_other_fields_of_a_registration() {
        let mut ranges = AckedRanges::default();
        for (partition, offsets) in [(3, 1000..1002), (0, 0..1), (3, 1005..1006), (3, 1002..1003), (7, 4..4)]
        {
            ranges.insert(partition, offsets);
        }
        let json = producer().to_json_with(&ranges);
        assert_eq!(json, r#"{"proto":5,"role":"producer","ackedRanges":[[0,0,1],[3,1000,3,2,1]]}"#);
        assert_eq!(parse_acked_ranges(json.as_bytes()), ranges);
        assert_eq!(RegistrationData::parse(json.as_bytes()), Some(producer()));
    }

    #[test]
    fn ranges_that_would_make_a_registration_unreadable_are_left_out() {
        let mut ranges = AckedRanges::default();
        (0..20_000).for_each(|number| ranges.insert(0, 2 * number..2 * number + 1));
        assert_eq!(producer().to_json_with(&ranges), producer().to_json());
    }

    #[test]
    fn invalid_ranges_account_for_nothing() {
        let overflow = format!("[[0,{},1]]", i64::MAX);
        for ranges in
            ["7", "[7]", "[[]]", "[[0,1]]", "[[0,5,-1]]", "[[-1,0,1]]", r#"[[0,0,1],[1,"?",1]]"#, &overflow]
        {
            let json = format!(r#"{{"proto":1,"role":"producer","ackedRanges":{ranges}}}"#);
            assert!(parse_acked_ranges(json.as_bytes()).is_empty(), "{ranges}");
        }
    }
}
