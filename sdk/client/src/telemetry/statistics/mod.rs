//! Reports statistics to ZMS's console and `zmsctl top`: one message per topic and group in use, every ten seconds by
//! default.
//!
//! Reports have their own producers and send buffer, so they never delay the service's messages. If the registry lacks the
//! statistics topics, nothing is sent or logged.

mod publisher;
mod writer;

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep_until},
};

pub(crate) use publisher::ReportPublisher;
pub(crate) use writer::{Clients, ReportWriter};

/// Sends statistics until it is closed or dropped.
#[derive(Debug)]
pub(crate) struct Statistics {
    open: watch::Sender<bool>,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// Samples the handle before each report. Returns `None` once the handle is dropped.
pub(crate) type ClientSampler = Box<dyn Fn() -> Option<Clients> + Send>;

impl Statistics {
    /// Starts the reporting task. Must be called within a tokio runtime.
    pub(crate) fn start(
        every: Duration,
        sample: ClientSampler,
        writer: ReportWriter,
        publisher: ReportPublisher,
    ) -> Self {
        let (open, is_open) = watch::channel(true);
        let task = tokio::spawn(report(every, sample, writer, publisher, is_open));
        Self { open, task: Some(task).into() }
    }

    /// Returns a reporter that sends nothing.
    pub(crate) fn off() -> Self {
        Self { open: watch::Sender::new(false), task: None.into() }
    }

    /// Stops reporting and waits up to `timeout` for the task. Reports in flight may be lost.
    pub(crate) async fn close(&self, timeout: Duration) {
        self.open.send_replace(false);
        let task = self.task.lock().take();
        if let Some(task) = task {
            // After a timeout the task still ends by itself.
            let _ = tokio::time::timeout(timeout, task).await;
        }
    }
}

async fn report(
    every: Duration,
    sample: ClientSampler,
    mut writer: ReportWriter,
    mut publisher: ReportPublisher,
    mut open: watch::Receiver<bool>,
) {
    let mut next = Instant::now() + every;
    let mut closed = std::pin::pin!(async move {
        // An error means that the handle was dropped.
        let _ = open.wait_for(|open| !*open).await;
    });
    loop {
        tokio::select! {
            () = sleep_until(next) => {}
            () = &mut closed => break,
        }
        // A slow report delays the next one, which then covers a longer interval.
        next = Instant::now() + every;
        let Some(clients) = sample() else { break };
        let reporting = async {
            let reports = writer.write(publisher.choose(clients).await);
            publisher.send(reports).await;
        };
        tokio::select! {
            () = reporting => {}
            () = &mut closed => break,
        }
    }
    publisher.close().await;
}
