//! The progress of a broker's log: into its queues, and to its slaves.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::{
    broker::Broker,
    protocol::{Malformed, code::request, frame::Request, json},
};
use crate::engine::EngineError;

const DISPATCH_POLL: Duration = Duration::from_millis(2);
const SLAVE_POLL: Duration = Duration::from_millis(50);
/// The time in which a slave that is in sync reaches the end that its master had. A `DLedger` follower learns
/// of the last commit only with the next heartbeat.
const CATCH_UP: Duration = Duration::from_secs(4);
/// Releases 5.0.0 up to 5.2.0, whose controller mode acknowledges a record before the queues may show it.
const HIDES_UNCONFIRMED: std::ops::Range<i64> = 413..453;
const LOG_END: &str = "commitLogMaxOffset";

fn number(statistics: &BTreeMap<String, String>, name: &str) -> Result<i64, Malformed> {
    let value = statistics.get(name).and_then(|value| value.parse().ok());
    value.ok_or_else(|| Malformed(format!("the statistics lack {name}")))
}

impl Broker {
    /// Waits until the queues show every record that the broker has acknowledged so far.
    pub(super) async fn await_dispatch(&self) -> Result<(), EngineError> {
        let mut statistics = self.statistics().await?;
        let first_end = number(&statistics, LOG_END)?;
        if HIDES_UNCONFIRMED.contains(&number(&statistics, "brokerVersion")?)
            && self.settings(["enableControllerMode"]).await? == [Some("true".to_owned())]
        {
            self.await_confirmation(first_end).await?;
            statistics = self.statistics().await?;
        }
        // With synchronous flushes, version 5 does not count unflushed bytes as behind. The difference is
        // then too high by those, so a first reading suffices only if nothing is behind.
        while number(&statistics, "dispatchBehindBytes")? > 0 {
            sleep(DISPATCH_POLL).await;
            statistics = self.statistics().await?;
            if number(&statistics, LOG_END)?.saturating_sub(number(&statistics, "dispatchBehindBytes")?)
                >= first_end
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
            #[serde(default)]
            ha_connection_info: Vec<Slave>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Slave {
            in_sync: bool,
            slave_ack_offset: i64,
        }
        loop {
            let response = self.connection.call(Request::new(request::REPLICATION_STATUS)).await?;
            let status: Status = json::parse(&response.body)?;
            let slaves = status.ha_connection_info.iter();
            let confirmed = slaves.filter(|slave| slave.in_sync && slave.slave_ack_offset >= end).count();
            if i64::try_from(confirmed).is_ok_and(|confirmed| confirmed >= status.in_sync_slave_nums) {
                return Ok(());
            }
            sleep(SLAVE_POLL).await;
        }
    }

    /// Returns the end of the log that all topics share, in bytes.
    pub(super) async fn log_position(&self) -> Result<i64, EngineError> {
        Ok(number(&self.statistics().await?, LOG_END)?)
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
