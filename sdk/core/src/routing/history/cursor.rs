//! Leads a reader from the stay that it is in to the stay on its route's cluster.

use super::{End, Loss, Stay, TopicHistory};
use crate::{
    consumer::{commit_metadata::StartTag, start_offset::StartRule},
    metadata::{ConsumeFrom, name::ClusterName},
    migration::{Safeguard, without},
};

/// A reader's place in a topic's history. It names stays by their ids, so it stays valid when the topic
/// changes its cluster again.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cursor {
    /// The stay that the reader reads now or next.
    stay: String,
    origin: Origin,
    /// Whether the reader has had the records of the stay before that.
    has_previous: bool,
    /// The clusters on which it has given up a stay. A later copy of their log has those records too.
    missed_on: Vec<ClusterName>,
    /// The number of unread offsets of each stay for which it is known.
    pub(super) unread: Vec<(String, i64)>,
    /// The stays whose records the reader takes from their copy.
    pub(super) copied: Vec<String>,
    /// The source of a running failover that the reader has passed, and must read once it returns.
    deferred: Option<String>,
}

/// Where a reader comes from when it begins a stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Origin {
    /// It has no offsets in the topic, and starts as this says.
    New(ConsumeFrom),
    /// It has offsets in this stay.
    Resuming,
    /// It has left an earlier stay.
    Continuing,
}

/// What a reader does next.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Next {
    /// Read a former stay to its end, and then call [`Cursor::finish`].
    Read(Visit),
    /// Log and count records that cannot be read.
    Report(Gap),
    /// Follow the route, on whose cluster this stay is.
    Follow(Visit),
}

/// The instructions for reading one stay.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Visit {
    /// The stay.
    pub stay: Stay,
    /// Where a partition without an offset starts. It starts at its log start if the list lacks it, and as
    /// `consumeFrom` says if there is no list.
    pub start: Option<Vec<i64>>,
    /// The records below `start` are copies of records that the reader has had, so no partition starts there.
    pub skips_copy: bool,
    /// Whether the reader has a later stay to go on to.
    pub is_former: bool,
}

impl Visit {
    /// Returns the rule that keeps a reader from starting in a copy that it skips.
    pub fn start_after_copy(&self) -> Option<StartRule> {
        let tag = StartTag::new(self.stay.id.clone()).ok().filter(|_| self.skips_copy)?;
        Some(StartRule { tag, start_at: self.stay.start.clone(), aborted: Vec::new() })
    }
}

/// Records that a reader may have missed, and cannot read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Gap {
    /// Their cluster.
    pub cluster: ClusterName,
    /// The number of their offsets, if it is known.
    pub records: Option<i64>,
    /// The cause.
    pub loss: Loss,
}

impl Cursor {
    /// Creates the cursor of a reader that is reading the stay with this id.
    pub fn resuming(stay: &str) -> Self {
        Self::at(stay, Origin::Resuming)
    }

    pub(super) fn at(stay: &str, origin: Origin) -> Self {
        let (missed_on, unread, copied) = (Vec::new(), Vec::new(), Vec::new());
        Self { stay: stay.to_owned(), origin, has_previous: false, missed_on, unread, copied, deferred: None }
    }

    /// Returns the next step towards the stay at index `current`. It returns the same visit until the reader
    /// has finished it or the history has changed, and each gap once.
    pub fn next(&mut self, history: &TopicHistory, current: usize) -> Next {
        loop {
            let index = self.index(history).min(current);
            let stay = &history.stays[index];
            if index == current {
                return Next::Follow(Visit { is_former: false, ..self.visit(history, stay) });
            }
            if self.copied.contains(&stay.id) || self.is_before_start(stay) {
                self.advance(history, false);
            } else if self.unread(stay) == Some(0) || stay.is_empty() {
                self.finish(history);
            } else if let Some(loss) = stay.loss {
                if !self.return_to_originals(&history.stays[..index], stay)
                    && let Some(gap) = self.give_up(history, loss)
                {
                    return Next::Report(gap);
                }
            } else if stay.end == End::Failover {
                self.deferred = Some(stay.id.clone());
                self.finish(history);
            } else {
                return Next::Read(self.visit(history, stay));
            }
        }
    }

    /// Notes how many offsets of the current visit are unread, for a gap that may follow.
    pub fn set_unread(&mut self, unread: Option<i64>) {
        self.unread.retain(|(stay, _)| *stay != self.stay);
        self.unread.extend(unread.map(|unread| (self.stay.clone(), unread)));
    }

    /// Ends the current visit, whose records the reader has handled.
    pub fn finish(&mut self, history: &TopicHistory) {
        let stay = history.stays.get(self.index(history));
        let has_missed = stay.is_some_and(|stay| stay.is_return && self.missed_on.contains(&stay.cluster));
        self.advance(history, !has_missed);
    }

    /// Ends the current visit without its remaining records. Returns the gap, unless the reader finds those
    /// records in a copy, or is new and they no longer exist.
    pub fn give_up(&mut self, history: &TopicHistory, loss: Loss) -> Option<Gap> {
        let stay = &history.stays[self.index(history)];
        let records = self.unread(stay);
        let is_gone = matches!(self.origin, Origin::New(_)) && records.is_none();
        self.missed_on.push(stay.cluster.clone());
        self.advance(history, without(Safeguard::CopyAfterLoss));
        (!stay.is_covered && !is_gone).then(|| Gap { cluster: stay.cluster.clone(), records, loss })
    }

    /// Returns the index of the stay that the reader reads now or next.
    pub fn index(&self, history: &TopicHistory) -> usize {
        history.index_of(&self.stay)
    }

    /// Returns the id of a failover's source that the reader must still read.
    pub fn deferred(&self) -> Option<&str> {
        self.deferred.as_deref()
    }

    /// Returns all remaining steps, as if the history did not change any more.
    pub fn steps(mut self, history: &TopicHistory, current: usize) -> Vec<Next> {
        let mut steps = Vec::new();
        while !matches!(steps.last(), Some(Next::Follow(_))) {
            let step = self.next(history, current);
            if matches!(step, Next::Read(_)) {
                self.finish(history);
            }
            steps.push(step);
        }
        steps
    }

    fn advance(&mut self, history: &TopicHistory, has_previous: bool) {
        if let Some(next) = history.stays.get(self.index(history) + 1) {
            (self.stay, self.has_previous) = (next.id.clone(), has_previous);
        }
        if self.origin == Origin::Resuming {
            self.origin = Origin::Continuing;
        }
    }

    /// Goes back to the last of the `earlier` stays, if the reader wanted its records from the copy in `lost`.
    fn return_to_originals(&mut self, earlier: &[Stay], lost: &Stay) -> bool {
        let own_records =
            lost.end.offsets().map(|end| end.iter().sum::<i64>() - lost.start.iter().sum::<i64>());
        let is_past_copy = self.unread(lost).zip(own_records).is_some_and(|(unread, own)| unread <= own);
        let is_wanted = |it: &&Stay| self.copied.contains(&it.id) && it.loss.is_none() && !is_past_copy;
        let Some(source) = earlier.last().filter(is_wanted) else { return false };
        self.copied.retain(|id| *id != source.id);
        (self.stay, self.has_previous) = (source.id.clone(), false);
        true
    }

    fn unread(&self, stay: &Stay) -> Option<i64> {
        self.unread.iter().find(|(id, _)| *id == stay.id).map(|(_, unread)| *unread)
    }

    fn is_before_start(&self, stay: &Stay) -> bool {
        matches!(self.origin, Origin::New(ConsumeFrom::Timestamp(time_ms)) if stay.ended_before(time_ms))
    }

    fn visit(&self, history: &TopicHistory, stay: &Stay) -> Visit {
        // After a return, the log may begin with the originals of a copy that the reader has read elsewhere.
        let is_read_from_copy = |it: &Stay| it.cluster == stay.cluster && self.copied.contains(&it.id);
        let has_originals = stay.is_return && history.stays.iter().any(is_read_from_copy);
        let skips_copy =
            (stay.may_have_copy() || has_originals) && self.has_previous && !without(Safeguard::CopyOnce);
        let start = match self.origin {
            _ if skips_copy => Some(stay.start.clone()),
            Origin::New(_) | Origin::Resuming => None,
            Origin::Continuing if stay.may_have_copy() => Some(Vec::new()),
            Origin::Continuing => Some(stay.start.clone()),
        };
        Visit { stay: stay.clone(), start, skips_copy, is_former: true }
    }
}
