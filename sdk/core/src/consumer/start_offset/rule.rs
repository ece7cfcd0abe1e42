//! The start offsets of a group on the target of a migration.

use crate::consumer::commit_metadata::StartTag;

/// Determines where a member starts on the target: at the group's committed offset or the migration's start offset,
/// whichever is greater.
///
/// The rule applies at every assignment of the target while the migration runs. The member commits the result at once, with
/// [`tag`](Self::tag) in the [metadata](crate::consumer::commit_metadata::CommitMetadata::start). Later members then find
/// it, and can recognize it if the migration is aborted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StartRule {
    /// Identifies the migration.
    pub tag: StartTag,
    /// The migration's start offset for each partition.
    pub start_at: Vec<i64>,
    /// The ids of earlier, aborted migrations. Commits with their tags are ignored.
    pub aborted: Vec<String>,
}

impl StartRule {
    /// Returns the start offset of `partition`, given the group's committed offset and its tag. A partition that was
    /// added after the migration began starts at 0.
    pub fn position(&self, partition: usize, committed: Option<(i64, Option<&StartTag>)>) -> i64 {
        let start = self.start_at.get(partition).copied().unwrap_or(0);
        match committed {
            Some((offset, tag)) if tag.is_none_or(|tag| !self.voids(tag)) => offset.max(start),
            _ => start,
        }
    }

    /// Returns whether a commit with this tag is ignored.
    pub fn voids(&self, tag: &StartTag) -> bool {
        self.aborted.iter().any(|id| id == tag.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_at_the_greater_offset_and_ignores_commits_of_aborted_migrations() {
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
