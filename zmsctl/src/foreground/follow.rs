//! The loop that displays running migrations and handles Ctrl-C.

use std::time::Duration;

use tokio::time::timeout;

use crate::signal::Interrupt;

/// How often the display is refreshed while nothing changes, so that its countdowns advance.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for reading the migrations' state after an interrupt.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The response to the first Ctrl-C while a migration pauses producers.
pub(super) const PAUSED: &str =
    "producers are paused: stopping as soon as they resume; press Ctrl-C again to stop now";

/// One or more migrations that a command displays.
pub(super) trait Followed {
    /// Waits for a change, and returns `false` once the migrations have ended. Cancel safe.
    async fn changed(&mut self) -> bool;

    /// Displays the current state.
    fn show(&mut self);

    /// Prints a line that stays above any progress bars.
    fn print(&self, text: &str);

    /// Keeps further migrations from starting.
    fn begin_stopping(&mut self) {}

    /// Returns why the first Ctrl-C does not stop the migrations yet.
    fn reason_to_continue(&self) -> Option<&'static str>;
}

/// The way in which [`Follower::follow`] has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Ended,
    /// The migrations are still running, and the caller must stop them.
    MustStop,
}

/// The signals of one command, which may follow several sets of migrations in turn.
pub(super) struct Follower<'a> {
    interrupt: &'a mut Interrupt,
    /// Set by the first Ctrl-C.
    pub(super) is_stopping: bool,
}

impl<'a> Follower<'a> {
    pub(super) fn new(interrupt: &'a mut Interrupt) -> Self {
        Self { interrupt, is_stopping: false }
    }

    /// Displays the migrations until they have ended or must stop. The second Ctrl-C stops them in any state.
    pub(super) async fn follow(&mut self, migrations: &mut impl Followed) -> Ending {
        loop {
            if self.is_stopping && migrations.reason_to_continue().is_none() {
                return Ending::MustStop;
            }
            tokio::select! {
                // Progress is polled first, so that the report includes every migration that has started.
                biased;
                changed = timeout(REFRESH_INTERVAL, migrations.changed()) => {
                    migrations.show();
                    if changed == Ok(false) {
                        return Ending::Ended;
                    }
                }
                () = self.interrupt.received() => {
                    if std::mem::replace(&mut self.is_stopping, true) {
                        return Ending::MustStop;
                    }
                    migrations.begin_stopping();
                    if let Some(reason) = migrations.reason_to_continue() {
                        migrations.print(reason);
                    }
                }
            }
        }
    }
}
