//! A background thread, for example for steady traffic.

use std::{
    sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel},
    thread::{self, JoinHandle},
    time::Duration,
};

/// Repeats an action until dropped.
pub struct Repeating(SyncSender<()>, Option<JoinHandle<()>>);

impl Repeating {
    /// Runs `action` once before it returns, and then after each `interval`.
    pub fn every(interval: Duration, mut action: impl FnMut() + Send + 'static) -> Self {
        let (stop, stopped) = sync_channel(1);
        action();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                action();
            }
        });
        Self(stop, Some(thread))
    }
}

impl Drop for Repeating {
    fn drop(&mut self) {
        let _ = self.0.send(());
        let _ = self.1.take().unwrap().join();
    }
}
