//! In-process clusters for a service's tests.

use std::sync::Arc;

use crate::{
    encoding::{Slice, texts},
    events::{Task, Value, start},
};

/// In-process clusters and their registry.
#[derive(Debug)]
pub struct Sandbox(pub(crate) Arc<zms_sdk::testing::Sandbox>);

/// Starts a cluster for each name. The result is a [`Sandbox`].
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_sandbox_start(token: u64, clusters: Slice) -> *mut Task {
    // SAFETY: by contract.
    let clusters = texts(unsafe { clusters.bytes() });
    start(token, async move {
        let names: Vec<&str> = clusters.iter().map(String::as_str).collect();
        Ok(Value::handle(Sandbox(Arc::new(zms_sdk::testing::Sandbox::start(names).await?))))
    })
}

/// Creates and registers a topic.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_sandbox_topic(
    token: u64,
    sandbox: &Sandbox,
    topic: Slice,
    partitions: i32,
    cluster: Slice,
) -> *mut Task {
    let sandbox = Arc::clone(&sandbox.0);
    // SAFETY: by contract.
    let [topic, cluster] = [topic, cluster].map(|name| unsafe { name.text() });
    start(token, async move { Ok(sandbox.topic(&topic, partitions, &cluster).await.map(|()| Value::None)?) })
}

/// Registers a group.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_sandbox_group(
    token: u64,
    sandbox: &Sandbox,
    group: Slice,
    topic: Slice,
) -> *mut Task {
    let sandbox = Arc::clone(&sandbox.0);
    // SAFETY: by contract.
    let [group, topic] = [group, topic].map(|name| unsafe { name.text() });
    start(token, async move { Ok(sandbox.group(&group, &topic).await.map(|()| Value::None)?) })
}

/// Migrates a topic.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_sandbox_migrate(
    token: u64,
    sandbox: &Sandbox,
    topic: Slice,
    cluster: Slice,
) -> *mut Task {
    let sandbox = Arc::clone(&sandbox.0);
    // SAFETY: by contract.
    let [topic, cluster] = [topic, cluster].map(|name| unsafe { name.text() });
    start(token, async move { Ok(sandbox.migrate(&topic, &cluster).await.map(|_| Value::None)?) })
}

/// Frees a sandbox. Its clusters stop once its clients are freed too.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_sandbox_free(sandbox: *mut Sandbox) {
    // SAFETY: by contract.
    drop(unsafe { Box::from_raw(sandbox) });
}
