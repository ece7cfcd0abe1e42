//! Copies the failover controller's status into the store, so that no request holds the controller's lock.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::sleep;
use zms_sdk_operator::migration::ControllerStatus;

use super::Collectors;
use crate::ops::monitoring::store::{Controller, FailoverRow};

/// The shortest time between two copies.
const PAUSE: Duration = Duration::from_secs(1);

impl Collectors {
    pub(super) async fn follow_controller(&self) {
        let mut status = self.controller.clone();
        loop {
            let copy = status.borrow_and_update().clone();
            let controller = Arc::new(copy.map_or_default(Controller::from));
            let _old = std::mem::replace(&mut *self.store.controller.lock(), controller);
            *self.store.controller_seen.lock() = Some(Instant::now());
            sleep(PAUSE.min(self.every)).await;
            if status.changed().await.is_err() {
                return;
            }
        }
    }
}

impl From<ControllerStatus> for Controller {
    fn from(mut status: ControllerStatus) -> Self {
        let topics = std::mem::take(&mut status.topics).into_iter().map(|topic| {
            let row = FailoverRow {
                cluster: topic.cluster.to_string(),
                standby: topic.standby.as_ref().map(ToString::to_string),
                failover: topic.state,
                failover_reason: topic.reason,
            };
            (topic.name.to_string(), row)
        });
        Self { topics: topics.collect(), status: Some(status) }
    }
}
