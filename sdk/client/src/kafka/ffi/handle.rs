//! Owns a librdkafka client.
//!
//! The `Client` of the `rdkafka` crate never releases its main queue, nor the configuration of a client that
//! it fails to create. The SDK opens clients for as long as it runs, so those would add up.

use std::{
    ffi::{CStr, c_char, c_int},
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    ptr::{self, NonNull},
    sync::Arc,
    time::Duration,
};

use rdkafka::{
    client::{ClientContext, DefaultClientContext},
    config::NativeClientConfig,
    error::{KafkaError, KafkaResult},
    types::RDKafkaType,
};

use super::{
    descriptions::Abandoned,
    log::{DEBUG_CONTEXTS, Log},
    raw::text,
    sys, version,
};
use crate::util::thread::spawn_detached;

/// How long a drop waits for [abandoned requests](super::descriptions) before it leaves that to a thread.
const RESPONSE_WAIT: Duration = Duration::from_millis(100);

/// A librdkafka client, and the context that its callbacks receive.
pub(crate) struct Client<C: ClientContext = DefaultClientContext> {
    native: Native,
    context: Arc<C>,
    pub(super) log: Arc<Log>,
    abandoned: Abandoned,
    /// Taken on drop.
    owner: Option<Arc<Owner>>,
}

/// The opaque value of a client's callbacks.
pub(super) struct Opaque<C> {
    pub(super) context: Arc<C>,
    log: Arc<Log>,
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
    _opaque: Arc<dyn Send + Sync>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.abandoned.await_responses(Duration::MAX);
        // A consumer has closed itself by now if it can. After a fatal error, librdkafka's own attempt can
        // wait for ever.
        let flags = sys::RD_KAFKA_DESTROY_F_NO_CONSUMER_CLOSE;
        // SAFETY: the client is ours. The call joins its threads, and the context is dropped after it.
        unsafe { sys::rd_kafka_destroy_flags(self.native.0.as_ptr(), flags) }
    }
}

impl<C: ClientContext> Client<C> {
    pub(super) fn new(
        config: NativeClientConfig,
        log: Log,
        kind: RDKafkaType,
        context: C,
    ) -> KafkaResult<Self>
    where
        C: 'static,
    {
        let context = Arc::new(context);
        version::warn_if_untested();
        let log = Arc::new(log);
        let opaque = Arc::new(Opaque { context: Arc::clone(&context), log: Arc::clone(&log) });
        let mut error = [0; 512];
        // SAFETY: the configuration is ours, and `opaque` outlives the client. The properties are valid.
        let native = unsafe {
            sys::rd_kafka_conf_set_opaque(config.ptr(), Arc::as_ptr(&opaque).cast_mut().cast());
            sys::rd_kafka_conf_set_log_cb(config.ptr(), Some(on_log::<C>));
            // librdkafka adds the contexts to those of the application, and then logs at every level.
            for (name, value) in [(c"log.queue", c"false"), (c"debug", DEBUG_CONTEXTS)] {
                sys::rd_kafka_conf_set(config.ptr(), name.as_ptr(), value.as_ptr(), ptr::null_mut(), 0);
            }
            sys::rd_kafka_new(kind, config.ptr(), error.as_mut_ptr(), error.len())
        };
        let Some(native) = NonNull::new(native) else {
            // SAFETY: the call has left a terminated string within the buffer.
            return Err(KafkaError::ClientCreation(unsafe { text(error.as_ptr()) }));
        };
        // librdkafka takes over the configuration only if it succeeds.
        mem::forget(config);
        let native = Native(native);
        let abandoned = Abandoned::default();
        let owner = Owner { native, abandoned: abandoned.clone(), _opaque: opaque };
        Ok(Self { native, context, log, abandoned, owner: Some(Arc::new(owner)) })
    }

    /// Returns another reference to the client, without its context. The last one destroys the client.
    pub(super) fn share(&self) -> Client {
        Client {
            native: self.native,
            context: Arc::new(DefaultClientContext),
            log: Arc::clone(&self.log),
            abandoned: self.abandoned.clone(),
            owner: self.owner.clone(),
        }
    }

    /// Passes the log lines since the last call to the context.
    pub(super) fn serve_log(&self) {
        self.log.serve(&*self.context);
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
        if let Some(owner) = self.owner.take().and_then(Arc::into_inner)
            && !self.abandoned.await_responses(RESPONSE_WAIT)
        {
            // If no thread can be started it is dropped here, which is only slower.
            let _ = spawn_detached("zms-client-drop", move || drop(owner));
        }
    }
}

unsafe extern "C" fn on_log<C>(
    client: *const sys::rd_kafka_t,
    level: c_int,
    facility: *const c_char,
    text: *const c_char,
) {
    if client.is_null() {
        return;
    }
    // SAFETY: `Client::new` has set the opaque value, which outlives the client.
    let Some(opaque) = (unsafe { sys::rd_kafka_opaque(client).cast::<Opaque<C>>().as_ref() }) else { return };
    // SAFETY: both strings are alive during the call.
    let [facility, text] = [facility, text].map(|it| unsafe { CStr::from_ptr(it) }.to_string_lossy());
    // A panic must not unwind into librdkafka. The panic hook has reported it.
    let _ = catch_unwind(AssertUnwindSafe(|| opaque.log.write(level, &facility, &text)));
}
