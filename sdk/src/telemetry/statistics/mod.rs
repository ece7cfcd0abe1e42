//! ZMS's statistics: every ten seconds a message for each topic sent to and each group handled, for ZMS's console and
//! `zmsctl top`.
//!
//! They go out through producers of their own, with a buffer of their own: whatever becomes of them, no message of the
//! service waits for it. Where the registry has no topic for them nothing is sent, and nothing is said.

mod publisher;
mod writer;

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep_until, timeout},
};

pub(crate) use publisher::Post;
pub(crate) use writer::{Clients, Writer};

/// Sends statistics until it is closed or dropped.
#[derive(Debug)]
pub(crate) struct Statistics {
    open: watch::Sender<bool>,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// Asked before each report for those to report about; `None`: the handle is gone.
pub(crate) type Look = Box<dyn Fn() -> Option<Clients> + Send>;

impl Statistics {
    /// Reports at this pace. Must be called within a tokio runtime.
    pub(crate) fn start(every: Duration, look: Look, writer: Writer, post: Post) -> Self {
        let (open, is_open) = watch::channel(true);
        let task = tokio::spawn(report(every, look, (writer, post), is_open));
        Self { open, task: Some(task).into() }
    }

    /// None at all.
    pub(crate) fn off() -> Self {
        Self { open: watch::Sender::new(false), task: None.into() }
    }

    /// Ends it, within `limit`; what is under way is given up.
    pub(crate) async fn close(&self, limit: Duration) {
        self.open.send_replace(false);
        let task = self.task.lock().take();
        if let Some(task) = task {
            // Late or not: it ends by itself.
            let _either_way = timeout(limit, task).await;
        }
    }
}

async fn report(
    every: Duration,
    look: Look,
    (mut writer, mut post): (Writer, Post),
    mut open: watch::Receiver<bool>,
) {
    let mut next = Instant::now() + every;
    let mut closed = std::pin::pin!(async move {
        // An error is the end of the handle.
        let _ = open.wait_for(|open| !*open).await;
    });
    loop {
        tokio::select! {
            () = sleep_until(next) => {}
            () = &mut closed => break,
        }
        // A report that took long moves the next one, which then tells of more.
        next = Instant::now() + every;
        let Some(clients) = look() else { break };
        let reporting = async {
            let reports = writer.write(post.choose(clients).await);
            post.send(reports).await;
        };
        tokio::select! {
            () = reporting => {}
            () = &mut closed => break,
        }
    }
    post.close().await;
}
