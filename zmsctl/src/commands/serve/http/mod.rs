//! The routes. Every response is computed from the store, without a request to the registry or a cluster.

mod api;
mod guard;
mod listener;
mod password;
mod probes;
mod prometheus;
mod table;

use std::{net::IpAddr, sync::Arc};

use axum::{
    Json, Router,
    extract::RawQuery,
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::from_fn_with_state,
    response::{IntoResponse, Response},
    routing::{MethodRouter, get},
};
use serde_json::json;
use tokio::{sync::Semaphore, task::spawn_blocking};

use self::api::Table;
pub(crate) use self::{guard::is_loopback, listener::serve, password::Password};
use crate::ops::monitoring::store::Store;

/// The number of responses that are computed at a time.
const CONCURRENT: usize = 2;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The page's files: path, content type and content.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("../page/index.html")),
    ("/style.css", "text/css; charset=utf-8", include_str!("../page/style.css")),
    ("/icon.svg", "image/svg+xml", include_str!("../page/icon.svg")),
    ("/api.js", SCRIPT, include_str!("../page/api.js")),
    ("/app.js", SCRIPT, include_str!("../page/app.js")),
    ("/chart.js", SCRIPT, include_str!("../page/chart.js")),
    ("/detail.js", SCRIPT, include_str!("../page/detail.js")),
    ("/dom.js", SCRIPT, include_str!("../page/dom.js")),
    ("/format.js", SCRIPT, include_str!("../page/format.js")),
    ("/lists.js", SCRIPT, include_str!("../page/lists.js")),
    ("/drains.js", SCRIPT, include_str!("../page/drains.js")),
    ("/overview.js", SCRIPT, include_str!("../page/overview.js")),
    ("/partitions.js", SCRIPT, include_str!("../page/partitions.js")),
    ("/table.js", SCRIPT, include_str!("../page/table.js")),
];

/// `bound` is the address that the server listens on. The password does not apply to the probes.
pub(super) fn router(store: Arc<Store>, bound: IpAddr, password: Option<Password>) -> Router {
    // A web site can point its own name at a loopback address and read the responses, unless they need a
    // password.
    let is_local_only = is_loopback(bound) && password.is_none();
    let probes = probes::router(Arc::clone(&store));
    let responder = Responder { store, permits: Arc::new(Semaphore::new(CONCURRENT)) };
    let mut router = Router::new()
        .route(
            "/metrics",
            responder.get(|store, _| Ok(([(CONTENT_TYPE, prometheus::TYPE)], prometheus::render(store)))),
        )
        .route("/api/status", responder.get(|store, _| Ok(Json(api::status(store)))))
        .route("/api/history", responder.get(|store, query| api::history(store, query).map(Json)));
    for table in Table::ALL {
        let page = responder.get(move |store, query| table.page(store, query).map(Json));
        router = router.route(&format!("/api/{}", table.name()), page);
    }
    for path in api::DETAILS {
        let store = Arc::clone(&responder.store);
        let detail = get(move |RawQuery(query): RawQuery| async move {
            let detail = api::detail(&store, path, &query.unwrap_or_default()).await;
            detail.map(Json).map_err(|reason| error(StatusCode::BAD_REQUEST, &reason))
        });
        router = router.route(&format!("/api/{path}"), detail);
    }
    for &(path, kind, content) in FILES {
        router = router.route(path, get(async move || ([(CONTENT_TYPE, kind)], content)));
    }
    router
        .fallback(async || error(StatusCode::NOT_FOUND, "no such path; see /, /metrics and /api/status"))
        .layer(from_fn_with_state(password, password::require))
        .merge(probes)
        .layer(from_fn_with_state(is_local_only, guard::guard))
}

#[derive(Clone)]
struct Responder {
    store: Arc<Store>,
    permits: Arc<Semaphore>,
}

impl Responder {
    /// Runs `respond` with the query string on a blocking thread, because it may sort thousands of rows. Its error
    /// describes a bad request.
    fn get<R: IntoResponse>(
        &self,
        respond: impl Fn(&Store, &str) -> Result<R, String> + Copy + Send + Sync + 'static,
    ) -> MethodRouter {
        let Self { store, permits } = self.clone();
        get(move |RawQuery(query): RawQuery| async move {
            let permit = permits.acquire_owned().await;
            let response = spawn_blocking(move || {
                let _permit = permit;
                match respond(&store, &query.unwrap_or_default()) {
                    Ok(response) => response.into_response(),
                    Err(reason) => error(StatusCode::BAD_REQUEST, &reason),
                }
            });
            response.await.unwrap_or_else(|_| error(StatusCode::INTERNAL_SERVER_ERROR, "internal error"))
        })
    }
}

fn error(status: StatusCode, reason: &str) -> Response {
    (status, Json(json!({ "error": reason }))).into_response()
}
