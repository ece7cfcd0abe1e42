//! librdkafka's interceptors, which observe a client's threads, requests and responses.

use std::{
    cell::Cell,
    ffi::{CStr, c_char, c_int, c_void},
    mem::ManuallyDrop,
    net::{Shutdown, TcpStream},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use super::{
    broker_threads::BrokerThreads, code::ErrorCode, produce::RecordId, raw::text, record::MessageRef,
    request::Queue, sys,
};
use crate::kafka::tokens::ClusterTokenSource;

const NAME: &CStr = c"zms";
const OBSERVED_REPORTS: u8 = 2;

/// Observes a client's connections. Each call runs on the thread of one broker, and delays only that broker.
pub(crate) trait Interceptor: Send + Sync {
    /// The client has learned of a broker. `name` is as in [`Response::broker`].
    fn on_broker(&self, _name: &str) {}

    fn on_request(&self, _api: ApiKey) {}

    /// The request was a produce request of this size.
    fn on_produce(&self, _bytes: usize) {}

    /// A quota has delayed a producer. This call runs on the thread that polls it.
    fn on_throttle(&self) {}

    /// Returns the source of the client's `OAUTHBEARER` tokens, if this is it.
    fn token_source(&self) -> Option<&ClusterTokenSource> {
        None
    }

    /// A broker has responded. The client has not read the response yet, which may hold an error.
    fn on_response(&self, _response: &Response<'_>) {}

    /// A produce request has a response, or has failed with a local `error`.
    fn on_produce_end(&self, _error: ErrorCode) {}

    /// The client is about to report the records of that request. It calls this for the first two, and not at
    /// all for a request that it retries.
    fn on_report(&self, _report: &EarlyReport<'_>) {}

    /// The client has logged a debug line, on any of its threads and possibly under its locks.
    fn on_debug(&self, _facility: &str, _text: &str) {}

    /// The client is about to join its brokers' threads. This call runs on its main thread.
    fn on_destroy(&self) {}
}

/// The type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(transparent)]
pub(crate) struct ApiKey(i16);

impl ApiKey {
    pub(crate) const PRODUCE: Self = Self(0);
    pub(super) const METADATA: Self = Self(3);
    pub(crate) const JOIN_GROUP: Self = Self(11);
    pub(crate) const HEARTBEAT: Self = Self(12);
    pub(crate) const SYNC_GROUP: Self = Self(14);
    pub(crate) const API_VERSIONS: Self = Self(18);
    pub(crate) const INIT_PRODUCER_ID: Self = Self(22);
    pub(crate) const CONSUMER_GROUP_HEARTBEAT: Self = Self(68);
}

pub(crate) struct Response<'a> {
    pub(crate) api: ApiKey,
    /// The version of the request.
    pub(crate) version: i16,
    pub(crate) round_trip: Duration,
    /// The number of bytes after the correlation id.
    pub(super) size: usize,
    broker: &'a CStr,
}

/// A delivery report that the broker's thread has not queued yet.
pub(crate) struct EarlyReport<'a> {
    /// The record's position in its request.
    pub(crate) position: u8,
    pub(crate) message: MessageRef<'a>,
    client: *mut sys::rd_kafka_t,
}

impl EarlyReport<'_> {
    pub(crate) fn record(&self) -> RecordId {
        // SAFETY: the message is alive, and `_private` is the documented place of its opaque value.
        RecordId::from_opaque(unsafe { (*self.message.as_ptr())._private })
    }

    /// Ends the current or the next wait for the client's events.
    pub(crate) fn interrupt_poll(&self) {
        // SAFETY: the client is alive, and the broker's thread holds no lock while it reports a response.
        unsafe { sys::rd_kafka_queue_yield(Queue(sys::rd_kafka_queue_get_main(self.client)).0) };
    }
}

thread_local! {
    /// The socket of this thread's last request. librdkafka does not pass it with the response.
    static SOCKET: Cell<Option<c_int>> = const { Cell::new(None) };
    /// The number of records that this thread has reported for its last produce request.
    static REPORTS: Cell<u8> = const { Cell::new(OBSERVED_REPORTS) };
}

impl Response<'_> {
    /// Returns `ADDRESS/ID`, `ADDRESS/bootstrap`, or a name such as `GroupCoordinator/ID`.
    pub(crate) fn broker(&self) -> String {
        self.broker.to_string_lossy().into_owned()
    }

    /// Ends the connection, so that the client cannot send another request on it.
    #[expect(clippy::unused_self, reason = "the socket is open only while a response is handled")]
    pub(crate) fn disconnect(&self) {
        let Some(socket) = SOCKET.get() else { return };
        // SAFETY: this thread owns the socket, and has just read a response from it. The stream is not
        // dropped, so the socket stays librdkafka's to close.
        #[cfg(unix)]
        let stream: TcpStream = unsafe { std::os::fd::FromRawFd::from_raw_fd(socket) };
        // SAFETY: as above.
        #[cfg(windows)]
        let stream: TcpStream =
            unsafe { std::os::windows::io::FromRawSocket::from_raw_socket(socket.cast_unsigned().into()) };
        // It fails only if the connection has ended already.
        let _ = ManuallyDrop::new(stream).shutdown(Shutdown::Both);
    }
}

/// The opaque value of every callback. It lives as long as the configuration, which the client takes over.
struct State {
    threads: BrokerThreads,
    interceptors: Vec<Arc<dyn Interceptor>>,
}

impl State {
    fn each(&self, call: impl Fn(&dyn Interceptor)) {
        for interceptor in &self.interceptors {
            // A panic must not unwind into librdkafka. The panic hook has reported it.
            let _ = catch_unwind(AssertUnwindSafe(|| call(&**interceptor)));
        }
    }
}

/// Installs `interceptors`, and the recovery of a client that has [lost all brokers](super::broker_threads).
///
/// # Safety
/// `config` must be alive and not shared, and must not be duplicated.
pub(super) unsafe fn install(
    config: *mut sys::rd_kafka_conf_t,
    bootstrap: &str,
    interceptors: Vec<Arc<dyn Interceptor>>,
) {
    let state =
        Box::into_raw(Box::new(State { threads: BrokerThreads::new(bootstrap), interceptors })).cast();
    // SAFETY: by contract. The calls fail only for a name that is installed already.
    unsafe {
        sys::rd_kafka_conf_interceptor_add_on_new(config, NAME.as_ptr(), on_new, state);
        sys::rd_kafka_conf_interceptor_add_on_conf_destroy(config, NAME.as_ptr(), on_conf_destroy, state);
    }
}

/// # Safety
/// `opaque` must come from [`install`], and its configuration must be alive.
unsafe fn state<'a>(opaque: *mut c_void) -> &'a State {
    // SAFETY: by contract.
    unsafe { &*opaque.cast::<State>() }
}

unsafe extern "C" fn on_new(
    client: *mut sys::rd_kafka_t,
    _config: *const sys::rd_kafka_conf_t,
    opaque: *mut c_void,
    _error: *mut c_char,
    _error_size: usize,
) -> ErrorCode {
    // SAFETY: this is the callback in which a client accepts interceptors.
    unsafe {
        sys::rd_kafka_interceptor_add_on_thread_start(client, NAME.as_ptr(), on_thread_start, opaque);
        sys::rd_kafka_interceptor_add_on_thread_exit(client, NAME.as_ptr(), on_thread_exit, opaque);
        sys::rd_kafka_interceptor_add_on_destroy(client, NAME.as_ptr(), on_destroy, opaque);
        if !state(opaque).interceptors.is_empty() {
            sys::rd_kafka_interceptor_add_on_request_sent(client, NAME.as_ptr(), on_request, opaque);
            sys::rd_kafka_interceptor_add_on_response_received(client, NAME.as_ptr(), on_response, opaque);
            sys::rd_kafka_interceptor_add_on_acknowledgement(client, NAME.as_ptr(), on_report, opaque);
        }
    }
    ErrorCode::NO_ERROR
}

unsafe extern "C" fn on_conf_destroy(opaque: *mut c_void) -> ErrorCode {
    // SAFETY: librdkafka calls this once, after the client's threads have exited.
    drop(unsafe { Box::from_raw(opaque.cast::<State>()) });
    ErrorCode::NO_ERROR
}

unsafe extern "C" fn on_destroy(_client: *mut sys::rd_kafka_t, opaque: *mut c_void) -> ErrorCode {
    // SAFETY: the client is alive.
    let state = unsafe { state(opaque) };
    state.threads.on_destroy();
    state.each(|interceptor| interceptor.on_destroy());
    ErrorCode::NO_ERROR
}

unsafe extern "C" fn on_thread_start(
    _client: *mut sys::rd_kafka_t,
    _kind: c_int,
    name: *const c_char,
    opaque: *mut c_void,
) -> ErrorCode {
    // SAFETY: the client is alive, and so is the name during the call.
    let (state, name) = unsafe { (state(opaque), text(name)) };
    if is_broker(&name) {
        state.threads.on_start();
        state.each(|interceptor| interceptor.on_broker(&name));
    } else if let Some(source) = state.interceptors.iter().find_map(|it| it.token_source()) {
        super::token::use_on_this_thread(source.clone());
    }
    ErrorCode::NO_ERROR
}

unsafe extern "C" fn on_thread_exit(
    client: *mut sys::rd_kafka_t,
    _kind: c_int,
    name: *const c_char,
    opaque: *mut c_void,
) -> ErrorCode {
    // SAFETY: the client is alive until its threads have exited, and so is the name during the call.
    unsafe {
        if is_broker(&text(name)) {
            state(opaque).threads.on_exit(client);
        }
    }
    ErrorCode::NO_ERROR
}

/// Returns whether a thread connects to an address of its own, unlike those of coordinators and `main`.
fn is_broker(thread: &str) -> bool {
    thread.contains(':') && !thread.ends_with("/internal")
}

unsafe extern "C" fn on_request(
    _client: *mut sys::rd_kafka_t,
    socket: c_int,
    _broker: *const c_char,
    _broker_id: i32,
    api: i16,
    _version: i16,
    _correlation_id: i32,
    size: usize,
    opaque: *mut c_void,
) -> ErrorCode {
    SOCKET.set(Some(socket));
    // SAFETY: the client is alive.
    unsafe { state(opaque) }.each(|interceptor| {
        interceptor.on_request(ApiKey(api));
        if ApiKey(api) == ApiKey::PRODUCE {
            interceptor.on_produce(size);
        }
    });
    ErrorCode::NO_ERROR
}

unsafe extern "C" fn on_response(
    _client: *mut sys::rd_kafka_t,
    _socket: c_int,
    broker: *const c_char,
    _broker_id: i32,
    api: i16,
    version: i16,
    _correlation_id: i32,
    size: usize,
    round_trip_us: i64,
    error: ErrorCode,
    opaque: *mut c_void,
) -> ErrorCode {
    if ApiKey(api) == ApiKey::PRODUCE {
        REPORTS.set(0);
        // SAFETY: the client is alive.
        unsafe { state(opaque) }.each(|interceptor| interceptor.on_produce_end(error));
    }
    // librdkafka also reports the requests that have failed without a response. It reports a response once
    // more on the thread that parses it, which has no socket.
    if error == ErrorCode::NO_ERROR && !broker.is_null() && SOCKET.get().is_some() {
        // SAFETY: the client is alive, and so is the name during the call.
        let (state, broker) = unsafe { (state(opaque), CStr::from_ptr(broker)) };
        let round_trip = Duration::from_micros(round_trip_us.try_into().unwrap_or(u64::MAX));
        let response = Response { api: ApiKey(api), version, round_trip, size, broker };
        state.each(|interceptor| interceptor.on_response(&response));
    }
    ErrorCode::NO_ERROR
}

unsafe extern "C" fn on_report(
    client: *mut sys::rd_kafka_t,
    message: *mut sys::rd_kafka_message_t,
    opaque: *mut c_void,
) -> ErrorCode {
    let position = REPORTS.get();
    // SAFETY: the message is alive during the call.
    let report = unsafe { MessageRef::new(message) };
    if position < OBSERVED_REPORTS && report.ends_request() {
        REPORTS.set(position + 1);
        // SAFETY: the client is alive.
        unsafe { state(opaque) }
            .each(|interceptor| interceptor.on_report(&EarlyReport { position, message: report, client }));
    }
    ErrorCode::NO_ERROR
}
