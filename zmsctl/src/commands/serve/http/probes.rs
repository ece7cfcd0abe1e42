//! The liveness and readiness probes. They need no password, so they name no topic, group or host.

use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::get,
};
use serde_json::json;

use super::error;
use crate::ops::monitoring::store::Store;

/// The controller publishes its status every few seconds, also while ZooKeeper or a cluster is down.
const MAX_SILENCE: Duration = Duration::from_secs(120);

pub(super) fn router(store: Arc<Store>) -> Router {
    Router::new()
        .route("/healthz", get(async |State(store): State<Arc<Store>>| respond(liveness(&store))))
        .route("/readyz", get(async |State(store): State<Arc<Store>>| respond(readiness(&store))))
        .with_state(store)
}

/// Fails only for what a restart can fix.
fn liveness(store: &Store) -> Result<(), &'static str> {
    if store.controller_seen.lock().is_some_and(|at| at.elapsed() > MAX_SILENCE) {
        return Err("the failover controller has stopped reporting");
    }
    Ok(())
}

/// A dead cluster does not count, because the controller is needed most then.
fn readiness(store: &Store) -> Result<(), &'static str> {
    liveness(store)?;
    if !store.is_connected() {
        return Err("ZooKeeper is not connected");
    }
    let controller = Arc::clone(&store.controller.lock());
    if controller.status.as_ref().is_none_or(|status| status.registry_error.is_some()) {
        return Err("the failover controller has not read the registry");
    }
    Ok(())
}

fn respond(result: Result<(), &str>) -> Response {
    match result {
        Ok(()) => Json(json!({ "ok": true })).into_response(),
        Err(reason) => error(StatusCode::SERVICE_UNAVAILABLE, reason),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_silent_controller_fails_the_liveness_probe() {
        let store = Store::default();
        *store.controller_seen.lock() = Some(Instant::now());
        assert!(liveness(&store).is_ok() && readiness(&store).is_err());
        let earlier = Instant::now().checked_sub(MAX_SILENCE + Duration::from_secs(1));
        *store.controller_seen.lock() = earlier;
        assert_eq!(liveness(&store).is_err(), earlier.is_some());
    }
}
