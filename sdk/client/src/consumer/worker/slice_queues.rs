//! Linked queues of slices that share one slab.

use std::iter::successors;

use slab::Slab;

use super::batch_slice::BatchSlice;

/// The first and last node of a queue, or `None` if it is empty.
pub(super) type Ends = Option<(usize, usize)>;

/// Storage for many queues, so that a new lane allocates nothing. It grows to the peak number of queued slices, which
/// the buffer limits bound.
#[derive(Default)]
pub(super) struct SliceQueues(Slab<Node>);

struct Node {
    slice: BatchSlice,
    next: Option<usize>,
}

impl SliceQueues {
    pub(super) fn push_back(&mut self, ends: &mut Ends, slice: BatchSlice) {
        let node = self.0.insert(Node { slice, next: None });
        if let Some((_, last)) = *ends {
            self.0[last].next = Some(node);
        }
        *ends = Some((ends.map_or(node, |(first, _)| first), node));
    }

    pub(super) fn push_front(&mut self, ends: &mut Ends, slice: BatchSlice) {
        let node = self.0.insert(Node { slice, next: ends.map(|(first, _)| first) });
        *ends = Some((node, ends.map_or(node, |(_, last)| last)));
    }

    /// Inserts `slice` behind the leading slices that are earlier.
    pub(super) fn insert(
        &mut self,
        ends: &mut Ends,
        is_earlier: impl Fn(&BatchSlice) -> bool,
        slice: BatchSlice,
    ) {
        let nodes = successors(ends.map(|(first, _)| first), |node| self.0[*node].next);
        let Some(previous) = nodes.take_while(|node| is_earlier(&self.0[*node].slice)).last() else {
            return self.push_front(ends, slice);
        };
        match self.0[previous].next {
            None => self.push_back(ends, slice),
            next => self.0[previous].next = Some(self.0.insert(Node { slice, next })),
        }
    }

    pub(super) fn front_mut(&mut self, ends: Ends) -> Option<&mut BatchSlice> {
        Some(&mut self.0[ends?.0].slice)
    }

    pub(super) fn pop_front(&mut self, ends: &mut Ends) -> Option<BatchSlice> {
        let (first, last) = (*ends)?;
        let Node { slice, next } = self.0.remove(first);
        *ends = next.map(|next| (next, last));
        Some(slice)
    }
}
