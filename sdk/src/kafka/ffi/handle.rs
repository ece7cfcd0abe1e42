//! Owns a librdkafka client.
//!
//! The `Client` of the `rdkafka` crate never releases its main queue, nor the configuration of a client that
//! it fails to create. The SDK opens clients for as long as it runs, so those would add up.

use std::{
    ffi::c_int,
    mem,
    ptr::{self, NonNull},
    sync::Arc,
    time::Duration,
};

use rdkafka::{
    client::{ClientContext, DefaultClientContext},
    config::{NativeClientConfig, RDKafkaLogLevel},
    error::{KafkaError, KafkaResult},
    types::RDKafkaType,
};

use super::{descriptions::Abandoned, raw::text, sys};
use crate::util::thread::spawn_detached;

/// How long a drop waits for [abandoned requests](super::descriptions) before it leaves that to a thread.
const RESPONSE_WAIT: Duration = Duration::from_millis(100);

/// A librdkafka client, and the context that its callbacks receive as their opaque value.
pub(crate) struct Client<C: ClientContext = DefaultClientContext> {
    native: Native,
    context: Arc<C>,
    abandoned: Abandoned,
    /// Taken on drop.
    owner: Option<Owner>,
}

#[derive(Clone, Copy)]
struct Native(NonNull<sys::rd_kafka_t>);

// SAFETY: librdkafka's clients are thread-safe.
unsafe impl Send for Native {}
// SAFETY: as above.
unsafe impl Sync for Native {}

/// Destroys a client on drop, once its abandoned requests have ended.
struct Owner {
    native: Native,
    abandoned: Abandoned,
    _context: Arc<dyn Send + Sync>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.abandoned.await_responses(Duration::MAX);
        // SAFETY: the client is ours. The call joins its threads, and the context is dropped after it.
        unsafe { sys::rd_kafka_destroy(self.native.0.as_ptr()) }
    }
}

impl<C: ClientContext> Client<C> {
    /// Creates a client that puts its log lines into its main queue.
    pub(super) fn new(
        config: NativeClientConfig,
        log_level: RDKafkaLogLevel,
        kind: RDKafkaType,
        context: C,
    ) -> KafkaResult<Self>
    where
        C: 'static,
    {
        let context = Arc::new(context);
        let mut error = [0; 512];
        // SAFETY: the configuration is ours, and the context outlives the client. The property is valid.
        let native = unsafe {
            sys::rd_kafka_conf_set_opaque(config.ptr(), Arc::as_ptr(&context).cast_mut().cast());
            sys::rd_kafka_conf_set(config.ptr(), c"log.queue".as_ptr(), c"true".as_ptr(), ptr::null_mut(), 0);
            sys::rd_kafka_new(kind, config.ptr(), error.as_mut_ptr(), error.len())
        };
        let Some(native) = NonNull::new(native) else {
            // SAFETY: the call has left a terminated string within the buffer.
            return Err(KafkaError::ClientCreation(unsafe { text(error.as_ptr()) }));
        };
        // librdkafka takes over the configuration only if it succeeds.
        mem::forget(config);
        // SAFETY: the client is alive. Null selects the main queue, which fails only without `log.queue`.
        unsafe {
            sys::rd_kafka_set_log_queue(native.as_ptr(), ptr::null_mut());
            sys::rd_kafka_set_log_level(native.as_ptr(), log_level as c_int);
        }
        let native = Native(native);
        let abandoned = Abandoned::default();
        let owner = Owner { native, abandoned: abandoned.clone(), _context: Arc::clone(&context) as _ };
        Ok(Self { native, context, abandoned, owner: Some(owner) })
    }

    pub(super) fn native_ptr(&self) -> *mut sys::rd_kafka_t {
        self.native.0.as_ptr()
    }

    pub(super) fn abandoned(&self) -> &Abandoned {
        &self.abandoned
    }

    pub(crate) fn context(&self) -> &Arc<C> {
        &self.context
    }
}

impl<C: ClientContext> Drop for Client<C> {
    fn drop(&mut self) {
        if !self.abandoned.await_responses(RESPONSE_WAIT) {
            let owner = self.owner.take();
            // If no thread can be started it is dropped here, which is only slower.
            let _ = spawn_detached("zms-client-drop", move || drop(owner));
        }
    }
}
