//! Passes on the throttle times in the brokers' responses. librdkafka has a callback for them, but no event.

use std::{
    cell::Cell,
    ffi::{c_char, c_int, c_void},
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use rdkafka::{
    client::{ClientContext, DefaultClientContext},
    config::NativeClientConfig,
};

use super::{handle::Opaque, sys};

thread_local! {
    static REPORTED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The context of a client that learns of its throttles.
pub(crate) trait ThrottleHandler: ClientContext + Sized + 'static {
    /// A broker reads no further request of a connection for this time, because the client exceeds a quota.
    fn throttled(&self, time: Duration);
}

impl ThrottleHandler for DefaultClientContext {
    fn throttled(&self, time: Duration) {
        REPORTED.set(REPORTED.get() + time);
    }
}

/// Returns the throttle time that clients with the default context have reported while this thread polled
/// them.
pub(crate) fn take_throttle_time() -> Duration {
    REPORTED.take()
}

/// The client must be polled, because the reports accumulate in its queue.
///
/// # Safety
/// The client that is created from `config` must have a context of type `C`.
pub(super) unsafe fn report_to<C: ThrottleHandler>(config: &NativeClientConfig) {
    // SAFETY: the configuration is alive.
    unsafe { sys::rd_kafka_conf_set_throttle_cb(config.ptr(), Some(on_throttle::<C>)) }
}

unsafe extern "C" fn on_throttle<C: ThrottleHandler>(
    _client: *mut sys::rd_kafka_t,
    _broker: *const c_char,
    _broker_id: i32,
    milliseconds: c_int,
    opaque: *mut c_void,
) {
    // SAFETY: `Client::new` sets the opaque value, which outlives librdkafka's client.
    let context = unsafe { &(*opaque.cast::<Opaque<C>>()).context };
    if let Ok(milliseconds @ 1..) = u64::try_from(milliseconds) {
        // A panic must not unwind into librdkafka. The panic hook has reported it.
        let _ = catch_unwind(AssertUnwindSafe(|| context.throttled(Duration::from_millis(milliseconds))));
    }
}
