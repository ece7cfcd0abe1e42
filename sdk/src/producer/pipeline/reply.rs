//! Passes the result of a send to its caller.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
};

use tokio::sync::oneshot;

use crate::{
    message::Receipt,
    producer::status::{Counters, SendError},
    util::{object_pool::ObjectPool, panic::panic_message},
};

pub(crate) type SendResult = Result<Receipt, SendError>;

/// The receiver of a send's result.
pub(crate) enum Reply {
    Future(oneshot::Sender<SendResult>),
    Callback(Box<dyn Callback>),
    OneWay,
}

/// A `FnOnce` that leaves its box empty when it is called, so that the box can be reused.
pub(crate) trait Callback: Any + Send {
    fn call(&mut self, result: SendResult);
}

impl<F: FnOnce(SendResult) + Send + 'static> Callback for Option<F> {
    fn call(&mut self, result: SendResult) {
        if let Some(callback) = self.take() {
            callback(result);
        }
    }
}

/// Empty callback boxes. A service tends to send with one closure type, so a pooled box usually fits.
pub(crate) type CallbackPool = ObjectPool<Box<dyn Callback>>;

impl Reply {
    /// Wraps `callback`, in a pooled box if the next one has the same type.
    pub(crate) fn callback<F>(callback: F, pool: &CallbackPool) -> Self
    where
        F: FnOnce(SendResult) + Send + 'static,
    {
        let mut pooled = pool.take(|| Box::new(None::<F>));
        let any: &mut dyn Any = &mut *pooled;
        if let Some(slot) = any.downcast_mut::<Option<F>>() {
            *slot = Some(callback);
            return Self::Callback(pooled);
        }
        Self::Callback(Box::new(Some(callback)))
    }

    /// Counts the result and passes it to the caller. Returns the emptied box of a callback, for reuse.
    pub(crate) fn complete(self, result: SendResult, counters: &Counters) -> Option<Box<dyn Callback>> {
        let counter = match &result {
            Ok(_) => &counters.delivered,
            Err(SendError::Unknown { .. }) => &counters.unknown,
            Err(_) => &counters.not_sent,
        };
        counter.increment();
        match self {
            // The caller may have dropped its future.
            Self::Future(caller) => drop(caller.send(result)),
            Self::Callback(mut callback) => {
                if let Err(panic) = catch_unwind(AssertUnwindSafe(|| callback.call(result))) {
                    counters.callback_panics.increment();
                    panic_message(panic);
                }
                return Some(callback);
            }
            Self::OneWay if result.is_err() => counters.dropped_oneway.increment(),
            Self::OneWay => {}
        }
        None
    }
}
