//! Passes the results of sends to their callers.

use std::{
    any::Any,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
};

use tokio::sync::oneshot;

use crate::{
    message::Receipt,
    producer::status::{Counters, SendError, SendOutcome},
    trace::{SendFailure, SendSpan},
    util::panic::panic_message,
};

/// The result of sending one message.
pub type SendResult = Result<Receipt, SendError>;

/// The receiver of a send's result.
pub(crate) trait Respond: Send + 'static {
    fn respond(self, result: SendResult);

    fn into_reply(self) -> Reply;
}

/// Any receiver of a send's result.
pub(crate) enum Reply {
    Future(oneshot::Sender<SendResult>),
    Callback(Box<dyn FnOnce(SendResult) + Send>),
    OneWay,
    /// The callback of a dead letter or a retry. Its failure loses nothing, because it prevents a commit.
    Internal(Box<dyn FnOnce(SendResult) + Send>),
}

impl Respond for Reply {
    fn respond(self, result: SendResult) {
        match self {
            // The caller may have dropped its future.
            Self::Future(caller) => drop(caller.send(result)),
            Self::Callback(callback) | Self::Internal(callback) => callback(result),
            Self::OneWay => {}
        }
    }

    fn into_reply(self) -> Self {
        self
    }
}

impl<F: FnOnce(SendResult) + Send + 'static> Respond for F {
    fn respond(self, result: SendResult) {
        self(result);
    }

    fn into_reply(self) -> Reply {
        Reply::Callback(Box::new(self))
    }
}

impl Reply {
    /// Counts and logs a failure, and passes it to the caller.
    pub(crate) fn fail(self, error: SendError, counters: &Counters) {
        let is_unknown = matches!(error, SendError::Unknown { .. });
        if is_unknown { &counters.unknown } else { &counters.not_sent }.increment();
        if matches!(self, Self::OneWay) {
            counters.dropped_oneway.increment();
        }
        // The consumer logs the failures of its own sends.
        if !matches!(self, Self::Internal(_)) {
            counters.log_failure(error.topic(), &error);
        }
        catching_panics(counters, || self.respond(Err(error)));
    }
}

fn catching_panics(counters: &Counters, respond: impl FnOnce()) {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(respond)) {
        counters.callback_panics.increment();
        panic_message(panic);
    }
}

/// The caller of a send.
pub(crate) struct Caller<R = Reply> {
    pub(crate) reply: R,
    /// Dropping the span marks the record as not sent.
    pub(crate) trace: SendSpan,
}

impl<R: Respond> Caller<R> {
    fn acknowledge(self, receipt: Receipt, counters: &Counters) {
        let (Self { reply, mut trace }, result) = (self, Ok(receipt));
        catching_panics(counters, || {
            trace.end(&result, |_| SendFailure::default());
            reply.respond(result);
        });
    }

    fn erase(self) -> Caller {
        Caller { reply: self.reply.into_reply(), trace: self.trace }
    }
}

impl Caller {
    pub(super) fn fail(mut self, error: SendError, counters: &Counters) {
        if !matches!(self.reply, Reply::Internal(_)) {
            counters.undelivered.increment();
        }
        let result = Err(error);
        catching_panics(counters, || {
            self.trace.end(&result, |error| SendFailure {
                cluster: error.cluster().map(AsRef::as_ref),
                is_unknown: error.outcome() == SendOutcome::Unknown,
            });
        });
        if let Err(error) = result {
            self.reply.fail(error, counters);
        }
    }
}

/// The callers of a block's records, by index. Callbacks of one type are stored side by side, without a box for each.
pub(super) enum Callers {
    One(Option<Caller>),
    Many(Box<dyn CallerList>),
}

impl Callers {
    pub(super) fn with_capacity<R: Respond>(capacity: usize) -> Self {
        Self::Many(Box::new(Vec::<Option<Caller<R>>>::with_capacity(capacity)))
    }

    /// Appends a caller to the `count` that are there. If its type differs from theirs, all become [`Reply`]s.
    #[inline]
    pub(super) fn push<R: Respond>(&mut self, caller: Caller<R>, count: usize) {
        if let Some(list) = self.list::<R>() {
            list.push(Some(caller));
        } else if let Some(list) = self.list::<Reply>() {
            list.push(Some(caller.erase()));
        } else {
            let all: Vec<_> =
                (0..count).map(|index| self.take(index)).chain([Some(caller.erase())]).collect();
            *self = Self::Many(Box::new(all));
        }
    }

    #[inline]
    fn list<R: Respond>(&mut self) -> Option<&mut Vec<Option<Caller<R>>>> {
        let Self::Many(list) = self else { return None };
        (&mut **list as &mut dyn Any).downcast_mut()
    }

    pub(super) fn shrink(&mut self) {
        if let Self::Many(list) = self {
            list.shrink();
        }
    }

    /// Returns `None` if the caller has been taken before.
    pub(super) fn take(&mut self, index: usize) -> Option<Caller> {
        match self {
            Self::One(caller) => caller.take(),
            Self::Many(list) => list.take(index),
        }
    }

    /// Takes the callers of `indices`, in that order. Also returns how many of them were still there.
    pub(super) fn take_all(&mut self, indices: &mut dyn ExactSizeIterator<Item = usize>) -> (Self, usize) {
        match self {
            Self::One(caller) => {
                let count = usize::from(caller.is_some());
                (Self::One(caller.take()), count)
            }
            Self::Many(list) => list.take_all(indices),
        }
    }

    /// Passes one receipt to each caller in turn.
    pub(super) fn acknowledge(self, receipts: &mut dyn Iterator<Item = Receipt>, counters: &Counters) {
        match self {
            Self::One(caller) => {
                if let Some((caller, receipt)) = caller.zip(receipts.next()) {
                    caller.acknowledge(receipt, counters);
                }
            }
            Self::Many(mut list) => list.acknowledge(receipts, counters),
        }
    }
}

/// The operations of [`Callers`], for callers of one type.
pub(super) trait CallerList: Any + Send {
    fn shrink(&mut self);

    fn take(&mut self, index: usize) -> Option<Caller>;

    fn take_all(&mut self, indices: &mut dyn ExactSizeIterator<Item = usize>) -> (Callers, usize);

    fn acknowledge(&mut self, receipts: &mut dyn Iterator<Item = Receipt>, counters: &Counters);
}

impl<R: Respond> CallerList for Vec<Option<Caller<R>>> {
    fn shrink(&mut self) {
        self.shrink_to_fit();
    }

    fn take(&mut self, index: usize) -> Option<Caller> {
        self.get_mut(index)?.take().map(Caller::erase)
    }

    fn take_all(&mut self, indices: &mut dyn ExactSizeIterator<Item = usize>) -> (Callers, usize) {
        let taken: Self = indices.map(|index| self.get_mut(index)?.take()).collect();
        let count = taken.iter().flatten().count();
        (Callers::Many(Box::new(taken)), count)
    }

    fn acknowledge(&mut self, receipts: &mut dyn Iterator<Item = Receipt>, counters: &Counters) {
        for (caller, receipt) in mem::take(self).into_iter().zip(receipts) {
            if let Some(caller) = caller {
                caller.acknowledge(receipt, counters);
            }
        }
    }
}
