//! The global queue, in which the sources of tasks take turns.

use std::collections::VecDeque;

use super::Homed;

/// Bounds the table of lines. Sources whose numbers are equal modulo this share a line.
const MAX_LINES: usize = 4096;
/// An empty line keeps no more room than this, or every line would keep that of its longest backlog.
const KEPT_CAPACITY: usize = 256;

/// One first-in, first-out line for each [source](Homed::source).
#[derive(Debug)]
pub(super) struct FairQueue<T> {
    lines: Vec<VecDeque<T>>,
    /// The indexes of the lines that have tasks, in the order of their turns.
    turns: VecDeque<usize>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { lines: Vec::new(), turns: VecDeque::new(), len: 0 }
    }
}

impl<T: Homed> FairQueue<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, task: T) {
        let index = task.source() % MAX_LINES;
        if self.lines.len() <= index {
            self.lines.resize_with(index + 1, VecDeque::new);
        }
        if self.lines[index].is_empty() {
            self.turns.push_back(index);
        }
        self.lines[index].push_back(task);
        self.len += 1;
    }

    /// Moves `count` tasks to `into`, or all if there are fewer. They come from the line whose turn it is,
    /// and from the following ones if that runs out.
    pub(super) fn take(&mut self, mut count: usize, into: &mut VecDeque<T>) {
        while count > 0
            && let Some(index) = self.turns.pop_front()
        {
            let line = &mut self.lines[index];
            let taken = count.min(line.len());
            into.extend(line.drain(..taken));
            (count, self.len) = (count - taken, self.len - taken);
            if line.is_empty() {
                line.shrink_to(KEPT_CAPACITY);
            } else {
                self.turns.push_back(index);
            }
        }
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.lines.iter_mut().for_each(|line| line.retain(&mut keep));
        self.turns.retain(|index| !self.lines[*index].is_empty());
        self.len = self.lines.iter().map(VecDeque::len).sum();
    }
}

impl<T: Homed> Extend<T> for FairQueue<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, tasks: I) {
        tasks.into_iter().for_each(|task| self.push(task));
    }
}
