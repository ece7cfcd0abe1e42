//! The checks and headers that apply to every request.

use std::net::IpAddr;

use axum::{
    extract::{Request, State},
    http::{HeaderValue, Method, StatusCode, header, uri::Authority},
    middleware::Next,
    response::Response,
};

use super::error;

/// Allows only the page's own files, and the one script in `index.html`. Trusted Types make the browser
/// refuse any text that a script assigns as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; \
    script-src-elem 'self' 'sha256-FpevjYbgKOb4iISN2XHFyzmT4T6E3x6tfeWFiwRryZs='; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(&str, &str); 5] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) async fn guard(State(is_local_only): State<bool>, request: Request, next: Next) -> Response {
    let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let mut response = if is_local_only && !host.is_some_and(is_local_host) {
        error(
            StatusCode::FORBIDDEN,
            "the Host header must be localhost or a loopback address; with --password-file it may be any",
        )
    } else if matches!(*request.method(), Method::GET | Method::HEAD) {
        next.run(request).await
    } else {
        let mut response = error(StatusCode::METHOD_NOT_ALLOWED, "the page is read-only");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
        response
    };
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(crate) fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Any port is accepted, because an SSH tunnel may change it.
fn is_local_host(header: &str) -> bool {
    header.parse::<Authority>().is_ok_and(|authority| {
        let host = authority.host();
        let address = host.trim_start_matches('[').trim_end_matches(']').parse();
        !header.contains('@') && (host.eq_ignore_ascii_case("localhost") || address.is_ok_and(is_loopback))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_names_are_local() {
        for host in ["localhost", "LocalHost:8000", "127.0.0.1:9480", "127.8.0.1", "[::1]:9480", "[::1]"] {
            assert!(is_local_host(host), "{host}");
        }
        for host in [
            "",
            "a.invalid",
            "localhost.a.invalid",
            "127.0.0.1.a.invalid:80",
            "a.invalid@localhost",
            "0.0.0.0",
        ] {
            assert!(!is_local_host(host), "{host}");
        }
    }
}
