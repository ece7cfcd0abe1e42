//! Connecting and sending.

use std::{ptr, sync::Arc, time::Duration};

use zms_bindings::{ConnectOptions, render_metrics};
use zms_sdk_client::trace::messaging_system;

use crate::{
    encoding::{self, Slice},
    events::{Queue, Task, Value, start, start_on},
    sandbox::Sandbox,
};

/// A connected client.
#[derive(Debug)]
pub struct Client(pub(crate) zms_bindings::Client);

/// A send that waits for a route or for memory.
pub struct Admission(zms_bindings::Admission);

/// Connects to the registry, or to `sandbox` unless that is null. The result is a [`Client`].
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_connect(
    token: u64,
    file: Slice,
    settings: Slice,
    sandbox: Option<&Sandbox>,
) -> *mut Task {
    let options = ConnectOptions {
        language: "go",
        program: None,
        // SAFETY: by contract.
        file: (file.length > 0).then(|| unsafe { file.text() }.into()),
        // SAFETY: by contract.
        settings: encoding::settings(unsafe { settings.bytes() }),
        sandbox: sandbox.map(|sandbox| Arc::clone(&sandbox.0)),
    };
    start(token, async { Ok(Value::handle(Client(zms_bindings::Client::connect(options).await?))) })
}

/// Starts a send, whose result goes to `queue`. Returns null, or an admission for [`zms_admit`].
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_send(
    token: u64,
    client: &Client,
    queue: Queue,
    message: Slice,
    awaits_route: bool,
) -> *mut Admission {
    let events = queue.events();
    // SAFETY: by contract.
    let admission = match encoding::message(unsafe { message.bytes() }) {
        Ok((topic, message)) => client.0.send(topic, message, events.room(), awaits_route, move |result| {
            events.push((token, result.map(Value::Receipt)));
        }),
        Err(failure) => {
            events.push((token, Err(failure)));
            None
        }
    };
    admission.map_or_else(ptr::null_mut, |admission| Box::into_raw(Box::new(Admission(admission))))
}

/// Waits for an admission, and frees it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_admit(token: u64, admission: *mut Admission) -> *mut Task {
    // SAFETY: by contract.
    let admission = unsafe { Box::from_raw(admission) }.0;
    start(token, async {
        admission.await;
        Ok(Value::None)
    })
}

/// Waits until every send has its result. The event follows those of the callbacks.
#[unsafe(no_mangle)]
pub extern "C" fn zms_flush(token: u64, client: &Client) -> *mut Task {
    let client = client.0.clone();
    start_on(Queue::Callbacks, token, async move {
        client.flush().await;
        Ok(Value::None)
    })
}

/// The result is the health report as JSON.
#[unsafe(no_mangle)]
pub extern "C" fn zms_health(token: u64, client: &Client) -> *mut Task {
    let client = client.0.clone();
    start(token, async move { Ok(Value::Text(client.health().into())) })
}

/// The result is the process's metrics in Prometheus's text format.
#[unsafe(no_mangle)]
pub extern "C" fn zms_metrics(token: u64) -> *mut Task {
    start(token, async { Ok(Value::Text(render_metrics()?.into())) })
}

/// Returns OpenTelemetry's name for the brokers of a cluster, or nothing if they are unknown.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_messaging_system(cluster: Slice) -> Slice {
    // SAFETY: by contract.
    Slice::of(messaging_system(&unsafe { cluster.text() }).unwrap_or_default().as_bytes())
}

/// Closes the client.
#[unsafe(no_mangle)]
pub extern "C" fn zms_close(token: u64, client: &Client, timeout_ms: u64) -> *mut Task {
    let client = client.0.clone();
    start(token, async move { client.close(Duration::from_millis(timeout_ms)).await.map(|()| Value::None) })
}

/// Frees a client.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_client_free(client: *mut Client) {
    // SAFETY: by contract.
    drop(unsafe { Box::from_raw(client) });
}
