//! The progress line of a run.

use std::{
    io::{self, IsTerminal, Write},
    sync::Arc,
};

use tokio::{task::JoinHandle, time::interval};

use crate::ops::monitoring::probes::{POLL_INTERVAL, RunState};

/// Updates a line on stderr until it is dropped. Does nothing unless stderr is a terminal.
pub(super) struct ProgressLine {
    task: Option<JoinHandle<()>>,
}

impl ProgressLine {
    pub(super) fn show(state: &Arc<RunState>, count: u64) -> Self {
        if !io::stderr().is_terminal() {
            return Self { task: None };
        }
        let state = Arc::clone(state);
        let show = async move {
            let mut tick = interval(POLL_INTERVAL);
            loop {
                tick.tick().await;
                let now = state.progress();
                let (sent, acknowledged, handled) = (now.sent, now.acknowledged, now.handled);
                let line = format!("sent {sent} of {count}, acknowledged {acknowledged}, handled {handled}");
                let _ = write!(io::stderr(), "\r\x1b[K{line}");
            }
        };
        Self { task: Some(tokio::spawn(show)) }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
