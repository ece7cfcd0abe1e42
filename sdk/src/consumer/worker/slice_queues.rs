//! Linked queues of slices that share one slab.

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
