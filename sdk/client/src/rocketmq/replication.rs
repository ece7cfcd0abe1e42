//! The progress of a broker's log: into its queues, and to its slaves.

use std::time::Duration;

use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::{
    broker::Broker,
    error::unreported,
    protocol::{code::request, frame::Request, json, release},
};
use crate::engine::EngineError;

const DISPATCH_POLL: Duration = Duration::from_millis(2);
const SLAVE_POLL: Duration = Duration::from_millis(50);
/// The time in which a slave that is in sync reaches the end that its master had. A `DLedger` follower learns
/// of the last commit only with the next heartbeat.
const CATCH_UP: Duration = Duration::from_secs(4);
/// The releases whose controller mode acknowledges a record before the queues may show it.
const HIDES_UNCONFIRMED: std::ops::Range<i32> = release::V5_0_0..release::V5_2_0;
const LOG_END: &str = "commitLogMaxOffset";
const UNDISPATCHED: &str = "dispatchBehindBytes";

impl Broker {
    /// Waits until the queues show every record that the broker has acknowledged so far.
    pub(super) async fn await_dispatch(&self) -> Result<(), EngineError> {
        let mut statistics = self.statistics().await?;
        let first_end = statistics.number(LOG_END);
        if statistics.release.may_be_in(HIDES_UNCONFIRMED)
            && self.settings(["enableControllerMode"]).await? == [Some("true".to_owned())]
        {
            self.await_confirmation(first_end.ok_or_else(|| unreported(&self.name, LOG_END))?).await?;
            statistics = self.statistics().await?;
        }
        // With synchronous flushes, version 5 does not count unflushed bytes as behind. The difference is
        // then too high by those, so a first reading suffices only if nothing is behind.
        while statistics.number(UNDISPATCHED).ok_or_else(|| unreported(&self.name, UNDISPATCHED))? > 0 {
            sleep(DISPATCH_POLL).await;
            statistics = self.statistics().await?;
            // Without the end of the log, only a moment in which nothing is behind ends the wait.
            if let (Some(first_end), Some(end), Some(behind)) =
                (first_end, statistics.number(LOG_END), statistics.number(UNDISPATCHED))
                && end.saturating_sub(behind) >= first_end
            {
                break;
            }
        }
        Ok(())
    }

    /// Waits until every slave of the sync state set has the log up to `end`, or has left the set. Until then
    /// the master neither dispatches those records nor counts them as behind.
    async fn await_confirmation(&self, end: i64) -> Result<(), EngineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Status {
            in_sync_slave_nums: i64,
            ha_connection_info: Option<Vec<Slave>>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Slave {
            in_sync: Option<bool>,
            slave_ack_offset: Option<i64>,
        }
        loop {
            let response = self.connection.call(Request::new(request::REPLICATION_STATUS)).await?;
            let status: Status = json::parse(&response.body)?;
            let slaves = status.ha_connection_info.iter().flatten();
            let confirmed = slaves
                .filter(|slave| slave.in_sync == Some(true) && slave.slave_ack_offset >= Some(end))
                .count();
            if i64::try_from(confirmed).is_ok_and(|confirmed| confirmed >= status.in_sync_slave_nums) {
                return Ok(());
            }
            sleep(SLAVE_POLL).await;
        }
    }

    /// Returns the end of the log that all topics share, in bytes.
    pub(super) async fn log_position(&self) -> Result<i64, EngineError> {
        self.statistics().await?.number(LOG_END).ok_or_else(|| unreported(&self.name, LOG_END))
    }

    /// Returns whether this slave responds, and soon has the log up to `position`.
    pub(super) async fn catches_up(&self, position: i64) -> bool {
        let reaches = async {
            while self.log_position().await? < position {
                sleep(SLAVE_POLL).await;
            }
            Ok::<_, EngineError>(())
        };
        matches!(timeout(CATCH_UP, reaches).await, Ok(Ok(())))
    }
}
