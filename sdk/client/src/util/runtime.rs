//! The runtimes of the SDK's own tasks.
//!
//! Those tasks follow routes and end sends, so they must also run while the application's runtime is blocked,
//! is not driven or has ended. Starting a runtime panics if the operating system refuses its threads.

use std::{panic::resume_unwind, sync::OnceLock, thread, time::Duration};

use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinSet,
    time::sleep,
};

/// The language bindings give this name to the threads of a runtime that never ends, which serves all tasks.
const BINDING_THREAD: &str = "zms-runtime";
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the runtime of the process's `ZooKeeper` sessions. Its tasks must not call the application.
pub(crate) fn background() -> Handle {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    of_binding().unwrap_or_else(|| RUNTIME.get_or_init(|| start("zms-session")).handle().clone())
}

/// Runs `work` on a new runtime, which ends with the last task that is spawned on it. One handle's load and
/// callbacks therefore delay no other. Dropping the future cancels `work`.
pub(crate) async fn on_own_runtime<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let mut task = JoinSet::new();
    if let Some(runtime) = of_binding() {
        task.spawn_on(work, &runtime);
    } else {
        let runtime = start("zms-handle");
        task.spawn_on(work, runtime.handle());
        background().spawn(async move {
            while runtime.metrics().num_alive_tasks() > 0 {
                sleep(IDLE_CHECK_INTERVAL).await;
            }
            runtime.shutdown_background();
        });
    }
    let result = task.join_next().await.expect("the set has a task");
    result.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

fn of_binding() -> Option<Handle> {
    Handle::try_current().ok().filter(|_| thread::current().name() == Some(BINDING_THREAD))
}

fn start(name: &str) -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(2).thread_name(name).enable_all().build();
    runtime.expect("cannot start the SDK's threads")
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::util::wait::eventually_async;

    #[tokio::test]
    async fn a_runtime_ends_with_its_last_task() {
        let (finish, finished) = oneshot::channel();
        let (runtime, task) = on_own_runtime(async { (Handle::current(), tokio::spawn(finished)) }).await;
        finish.send(7).unwrap();
        assert_eq!(task.await.unwrap(), Ok(7));
        eventually_async("the runtime has ended", async || runtime.spawn(async {}).await.is_err()).await;
    }
}
