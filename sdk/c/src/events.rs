//! The queues of results, and the operations that lead to them.

use std::{
    ffi::c_void,
    ptr,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use tokio::task::AbortHandle;
use zms_bindings::{Events, Failure, LogRecord, forward_logs, set_log_level, spawn};
use zms_sdk::Receipt;

use crate::encoding::{Slice, put_field};

/// One of the process's queues. Each has its own reader, so that a slow callback or logger delays no result.
#[repr(C)]
#[derive(Debug, Clone, Copy)]
pub enum Queue {
    /// The results that a goroutine waits for, new workers and their wake-ups.
    Results,
    /// The results of sends with a callback.
    Callbacks,
    /// Log records, whose token is their level.
    Logs,
}

/// A result. It is valid until the next [`zms_events_take`] of its queue.
#[repr(C)]
#[derive(Debug)]
pub struct Event {
    /// The token of the operation.
    pub token: u64,
    /// 0, or the number of a `FailureKind`.
    pub failure: u8,
    /// Whether a failed call may succeed later.
    pub is_retryable: bool,
    /// A receipt's partition.
    pub partition: i32,
    /// A receipt's offset, or -1.
    pub offset: i64,
    /// A receipt's timestamp, or `i64::MIN`.
    pub timestamp_ms: i64,
    /// A receipt's cluster, a failure's message, or a text result.
    pub text: Slice,
    /// A failure's cause.
    pub cause: Slice,
    /// A new handle, which the reader must free, or null.
    pub handle: *mut c_void,
}

/// The events of one [`zms_events_take`].
#[repr(C)]
#[derive(Debug)]
pub struct EventList {
    /// The first one.
    pub events: *const Event,
    /// Their number.
    pub count: usize,
}

/// An operation in progress.
#[derive(Debug)]
pub struct Task(Option<AbortHandle>);

pub(crate) enum Value {
    None,
    Receipt(Receipt),
    Text(Vec<u8>),
    Handle(usize),
    /// The handle of an assignment call, and its encoded argument.
    Assignment(usize, Vec<u8>),
}

impl Value {
    pub(crate) fn handle(handle: impl Send) -> Self {
        Self::Handle(Box::into_raw(Box::new(handle)).expose_provenance())
    }
}

type Completion = (u64, Result<Value, Failure>);

#[derive(Default)]
struct Taken {
    completions: Vec<Completion>,
    views: Vec<Event>,
}

// SAFETY: the views point into the completions, which are `Send`.
unsafe impl Send for Taken {}

struct Channel {
    events: Arc<Events<Completion>>,
    taken: Mutex<Taken>,
}

static CHANNELS: [OnceLock<Channel>; 3] = [const { OnceLock::new() }; 3];

impl Queue {
    fn channel(self) -> &'static Channel {
        CHANNELS[self as usize].get().expect("the module opens the queues first")
    }

    pub(crate) fn events(self) -> &'static Arc<Events<Completion>> {
        &self.channel().events
    }
}

/// Starts an operation whose result goes to `queue`.
pub(crate) fn start_on(
    queue: Queue,
    token: u64,
    operation: impl Future<Output = Result<Value, Failure>> + Send + 'static,
) -> *mut Task {
    Box::into_raw(Box::new(Task(spawn(operation, move |result| queue.events().push((token, result))))))
}

pub(crate) fn start(
    token: u64,
    operation: impl Future<Output = Result<Value, Failure>> + Send + 'static,
) -> *mut Task {
    start_on(Queue::Results, token, operation)
}

/// Cancels an operation unless it has ended, and frees the task. The operation's event arrives in any case.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_task_end(task: *mut Task) {
    // SAFETY: by contract.
    unsafe { Box::from_raw(task) }.0.inspect(AbortHandle::abort);
}

/// Returns the archive's version, which the module compares with its own before any other call.
#[unsafe(no_mangle)]
pub extern "C" fn zms_version() -> Slice {
    Slice::of(env!("CARGO_PKG_VERSION").as_bytes())
}

/// Opens a queue. Returns a socket that becomes readable with its first event, or -1.
#[unsafe(no_mangle)]
pub extern "C" fn zms_events_open(queue: Queue) -> i32 {
    let Ok(events) = Events::new() else { return -1 };
    let channel = CHANNELS[queue as usize]
        .get_or_init(|| Channel { events: Arc::new(events), taken: Mutex::default() });
    if matches!(queue, Queue::Logs) {
        forward_logs(Arc::clone(&channel.events), |record| encode_log(&record));
    }
    channel.events.socket()
}

/// Takes all events of a queue.
#[unsafe(no_mangle)]
pub extern "C" fn zms_events_take(queue: Queue) -> EventList {
    let taken = &mut *queue.channel().taken.lock();
    taken.completions = queue.events().take();
    taken.views = taken.completions.iter().map(view).collect();
    EventList {
        events: if taken.views.is_empty() { ptr::null() } else { taken.views.as_ptr() },
        count: taken.views.len(),
    }
}

/// Sets the lowest level of the log records.
#[unsafe(no_mangle)]
pub extern "C" fn zms_set_log_level(level: i32) {
    set_log_level(level);
}

fn encode_log(record: &LogRecord) -> Completion {
    let mut buffer = Vec::new();
    let fields = record.fields.iter().flat_map(|(name, value)| [*name, value]);
    for text in std::iter::once(record.message.as_str()).chain(fields) {
        put_field(&mut buffer, Some(text.as_bytes()));
    }
    (record.level.unsigned_abs().into(), Ok(Value::Text(buffer)))
}

fn view((token, result): &Completion) -> Event {
    let empty = Event {
        token: *token,
        failure: 0,
        is_retryable: false,
        partition: 0,
        offset: -1,
        timestamp_ms: i64::MIN,
        text: Slice::EMPTY,
        cause: Slice::EMPTY,
        handle: ptr::null_mut(),
    };
    match result {
        Ok(Value::None) => empty,
        Ok(Value::Receipt(receipt)) => Event {
            partition: receipt.partition,
            offset: receipt.offset.unwrap_or(empty.offset),
            timestamp_ms: receipt.timestamp_ms.unwrap_or(empty.timestamp_ms),
            text: Slice::of(receipt.cluster.as_str().as_bytes()),
            ..empty
        },
        Ok(Value::Text(text)) => Event { text: Slice::of(text), ..empty },
        Ok(Value::Handle(address)) => Event { handle: ptr::with_exposed_provenance_mut(*address), ..empty },
        Ok(Value::Assignment(address, change)) => {
            Event { handle: ptr::with_exposed_provenance_mut(*address), text: Slice::of(change), ..empty }
        }
        Err(Failure { kind, cause, is_retryable, message }) => Event {
            cause: Slice::of(cause.as_bytes()),
            failure: *kind as u8,
            is_retryable: *is_retryable,
            text: Slice::of(message.as_bytes()),
            ..empty
        },
    }
}
