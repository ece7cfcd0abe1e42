//! Captures the task that the client library spawns for a session.
//!
//! The library stops that task only when the client is dropped, which closes the session, and during an outage its
//! retry delay grows without bound. By aborting the task, we can drop a connection but keep its session, and resume the
//! session with a new client immediately.

use std::{
    future::{Future, poll_fn},
    pin::pin,
};

use parking_lot::Mutex;
use spawns_core::{Spawn, Task};
use tokio::task::JoinHandle;

/// Runs `future` and returns the tasks that it spawned through the library's spawner. They run on the current Tokio
/// runtime.
pub(super) async fn capture<F: Future>(future: F) -> (F::Output, Vec<JoinHandle<()>>) {
    let spawner = Spawner::default();
    let mut future = pin!(future);
    // The scope is thread-local and the future may move between threads, so enter it on every poll.
    let output = poll_fn(|context| {
        let _scope = spawns_core::enter(&spawner);
        future.as_mut().poll(context)
    })
    .await;
    (output, spawner.0.into_inner())
}

#[derive(Default)]
struct Spawner(Mutex<Vec<JoinHandle<()>>>);

impl Spawn for Spawner {
    fn spawn(&self, task: Task) {
        let task = tokio::spawn(Box::into_pin(task.future));
        self.0.lock().push(task);
    }
}
