//! Where a member begins on the target.

use crate::consumer::commit_metadata::StartTag;

/// Where a member begins on the cluster that its topic moves to: for each partition there, the greater of the group's
/// own committed position and the start that the move has fixed.
///
/// Applied at *every* assignment of the target while the move runs, before anything is handled. The position found is
/// committed at once, with [`tag`](Self::tag) in its metadata
/// ([`CommitMetadata::start`](crate::consumer::commit_metadata::CommitMetadata::start)), so that a later member finds it, and so that one from a move
/// that was aborted can be told.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StartRule {
    /// The move.
    pub tag: StartTag,
    /// The start that the move has fixed, for each partition.
    pub start_at: Vec<i64>,
    /// Earlier moves that were aborted: a commit with the tag of one of them counts as none.
    pub aborted: Vec<String>,
}

impl StartRule {
    /// The position in `partition`, when `committed` is what the group has there, with its tag if it has one. A
    /// partition that did not exist when the move was created begins at its beginning.
    pub fn position(&self, partition: usize, committed: Option<(i64, Option<&StartTag>)>) -> i64 {
        let start = self.start_at.get(partition).copied().unwrap_or(0);
        match committed {
            Some((offset, tag)) if tag.is_none_or(|tag| !self.voids(tag)) => offset.max(start),
            _ => start,
        }
    }

    /// Whether a commit with this tag counts as none.
    pub fn voids(&self, tag: &StartTag) -> bool {
        self.aborted.iter().any(|id| id == tag.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_the_greater_of_commit_and_start_unless_an_aborted_move_made_the_commit() {
        let tag = |text| StartTag::new(text).unwrap();
        let rule = StartRule { tag: tag("m2"), start_at: vec![5, 0], aborted: vec!["m1".to_owned()] };
        assert_eq!(rule.position(0, None), 5);
        assert_eq!(rule.position(0, Some((3, None))), 5);
        assert_eq!(rule.position(0, Some((7, Some(&tag("m0"))))), 7);
        assert_eq!(rule.position(0, Some((7, Some(&tag("m1"))))), 5);
        assert_eq!(rule.position(1, None), 0);
        assert_eq!(rule.position(2, None), 0);
    }
}
