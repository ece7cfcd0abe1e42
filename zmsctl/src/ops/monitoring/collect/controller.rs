//! Copies the failover controller's status into the store, so that no request holds the controller's lock.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio::time::sleep;

use super::Collectors;
use crate::ops::monitoring::store::Controller;

/// The shortest time between two copies.
const PAUSE: Duration = Duration::from_secs(1);

impl Collectors {
    pub(super) async fn follow_controller(&self) {
        let mut status = self.controller.clone();
        loop {
            let copy = status.borrow_and_update().clone();
            let controller = Arc::new(Controller::from(copy));
            let _old = std::mem::replace(&mut *self.store.controller.lock(), controller);
            *self.store.controller_seen.lock() = Some(Instant::now());
            sleep(PAUSE.min(self.every)).await;
            if status.changed().await.is_err() {
                return;
            }
        }
    }
}

impl From<Value> for Controller {
    fn from(mut summary: Value) -> Self {
        let topics = summary.as_object_mut().and_then(|status| status.shift_remove("topics"));
        let topics = topics.iter().filter_map(Value::as_array).flatten().filter_map(|topic| {
            let fields = json!({
                "cluster": topic["cluster"],
                "standby": topic["standby"],
                "failover": topic["state"],
                "failoverReason": topic["reason"],
            });
            Some((topic["name"].as_str()?.to_owned(), fields))
        });
        Self { topics: topics.collect(), summary }
    }
}
