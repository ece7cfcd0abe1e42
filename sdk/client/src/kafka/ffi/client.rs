//! Client creation, and the state that every kind of client has.

use std::{iter, sync::Arc, time::Duration};

use rdkafka::{
    ClientConfig,
    client::{ClientContext, DefaultClientContext},
    config::{NativeClientConfig, RDKafkaLogLevel},
    error::KafkaResult,
    types::RDKafkaType,
};

use super::{
    code::ErrorCode,
    empty_metadata::EmptyMetadata,
    event::ClientError,
    handle::Client,
    interceptor::{Interceptor, install},
    log::Log,
    raw::text,
    request::Queue,
    sys,
    throttle::{self, ThrottleHandler},
    timeout::milliseconds,
    token,
};
use crate::util::thread::spawn_detached;

/// A kind of client with the context `C`.
pub(crate) trait Open<C>: Sized {
    /// Creates the client without waiting for a connection.
    fn open(config: &ClientConfig, interceptors: &[Arc<dyn Interceptor>], context: C) -> KafkaResult<Self>;
}

/// A client for admin requests.
pub(crate) struct AdminClient {
    /// Dropped before the client.
    events: Queue,
    client: Client,
    pub(super) empty_metadata: Arc<EmptyMetadata>,
}

impl AdminClient {
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Takes the errors reported since the last call.
    pub(crate) fn errors(&self) -> impl Iterator<Item = ClientError> {
        iter::from_fn(|| self.events.poll(Duration::ZERO)).filter_map(|event| event.client_error())
    }
}

impl Open<DefaultClientContext> for AdminClient {
    fn open(
        config: &ClientConfig,
        interceptors: &[Arc<dyn Interceptor>],
        context: DefaultClientContext,
    ) -> KafkaResult<Self> {
        let empty_metadata = Arc::<EmptyMetadata>::default();
        let interceptors = &[interceptors, &[Arc::clone(&empty_metadata) as _]].concat();
        let client =
            create(config, interceptors, RDKafkaType::RD_KAFKA_PRODUCER, sys::RD_KAFKA_EVENT_NONE, context)?;
        Ok(Self { events: Queue::main(&client), client, empty_metadata })
    }
}

/// Creates a client that queues `events` in addition to errors and statistics.
pub(super) fn create<C: ThrottleHandler>(
    config: &ClientConfig,
    interceptors: &[Arc<dyn Interceptor>],
    kind: RDKafkaType,
    events: i32,
    context: C,
) -> KafkaResult<Client<C>> {
    let native = native_config(config, interceptors, events)?;
    // A consumer without logs may never be polled.
    if kind == RDKafkaType::RD_KAFKA_PRODUCER || !matches!(config.log_level, RDKafkaLogLevel::Emerg) {
        // SAFETY: the context is a `C`.
        unsafe { throttle::report_to::<C>(&native) };
    }
    Client::new(native, Log::new(config.log_level, interceptors), kind, context).inspect(token::start_refresh)
}

/// Returns the configuration that [`create`] uses.
pub(super) fn native_config(
    config: &ClientConfig,
    interceptors: &[Arc<dyn Interceptor>],
    events: i32,
) -> KafkaResult<NativeClientConfig> {
    let common = sys::RD_KAFKA_EVENT_ERROR | sys::RD_KAFKA_EVENT_STATS;
    let native = config.create_native_config()?;
    if interceptors.iter().any(|it| it.token_source().is_some()) {
        token::configure_refresh(&native);
    }
    // SAFETY: the configuration is alive and not shared, and a client takes it over without a copy.
    unsafe {
        sys::rd_kafka_conf_set_events(native.ptr(), events | common);
        install(native.ptr(), config.get("bootstrap.servers").unwrap_or_default(), interceptors.to_vec());
    }
    Ok(native)
}

/// The cluster id from the last metadata response. Waits up to `timeout` for the first one.
pub(crate) fn cluster_id(client: &Client<impl ClientContext>, timeout: Duration) -> Option<String> {
    // SAFETY: the client is alive. The string is null or ours, and is freed once.
    unsafe {
        let id = sys::rd_kafka_clusterid(client.native_ptr(), milliseconds(timeout));
        let copy = (!id.is_null()).then(|| text(id));
        sys::rd_kafka_mem_free(client.native_ptr(), id.cast());
        copy
    }
}

/// The error that has made the client unusable, with its description.
pub(crate) fn fatal_error(client: &Client<impl ClientContext>) -> Option<(ErrorCode, String)> {
    let mut buffer = [0; 512];
    // SAFETY: the client is alive, and the call leaves a terminated string within the buffer.
    unsafe {
        let code = sys::rd_kafka_fatal_error(client.native_ptr(), buffer.as_mut_ptr(), buffer.len());
        (code != ErrorCode::NO_ERROR).then(|| (code, text(buffer.as_ptr())))
    }
}

/// Returns the configuration that every librdkafka client starts from.
pub(crate) fn base_config() -> ClientConfig {
    // Otherwise OpenSSL frees its state at exit, while librdkafka threads may still use it, even without TLS.
    #[cfg(feature = "ssl")]
    openssl_sys::init();
    let mut config = ClientConfig::new();
    // By default the first client calls `srand` for the whole process. On Unix librdkafka itself uses `rand_r`.
    if cfg!(unix) {
        config.set("enable.random.seed", "false");
    }
    config
}

/// Returns whether the linked OpenSSL has no CA file where it looks by default. A vendored one looks in
/// `/usr/local/ssl`, which few systems have.
pub(crate) fn lacks_default_authorities() -> bool {
    #[cfg(feature = "ssl")]
    if ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().all(|name| std::env::var_os(name).is_none()) {
        // SAFETY: both calls return static strings.
        let paths = unsafe {
            [text(openssl_sys::X509_get_default_cert_file()), text(openssl_sys::X509_get_default_cert_dir())]
        };
        return cfg!(unix)
            && !std::path::Path::new(&paths[0]).exists()
            && !std::fs::read_dir(&paths[1]).is_ok_and(|mut files| files.next().is_some());
    }
    false
}

/// Drops clients on a new thread, because destroying one joins its threads.
pub(crate) fn drop_in_background(clients: impl Send + 'static) {
    // If no thread can be started they are dropped here, which is only slower.
    let _ = spawn_detached("zms-admin-drop", move || drop(clients));
}
