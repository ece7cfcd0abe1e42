//! The probes, the password and a reverse proxy.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    thread,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use zms_integration_tests::{
    cli::{Operator, Server, assert_contains, http::send},
    wait::await_that,
};

use super::browser::Browser;

#[test]
fn an_outage_of_the_registry_fails_only_the_readiness_probe() {
    let (operator, zookeeper) = Operator::new().via_proxy();
    let server = Server::start(&operator);
    let status = |path| server.request(&format!("GET {path}"), "localhost").status;
    await_that("it is ready", || status("/readyz") == 200);
    zookeeper.cut();
    await_that("it is not ready", || status("/readyz") == 503);
    assert_eq!((status("/healthz"), status("/")), (200, 200));
    zookeeper.restore().unwrap();
    await_that("it is ready again", || status("/readyz") == 200);
}

#[test]
fn a_password_guards_everything_but_the_probes() {
    const PASSWORD: &str = "correct:horse";
    let operator = Operator::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for unusable in ["\n", "hunter2\nhunter3", &"hunter2".repeat(1000)] {
        fs::write(path, unusable).unwrap();
        let refused = operator.run(&["serve", "--password-file", path]).expect(2);
        assert!(
            refused.stderr.contains("password file") && !refused.stderr.contains("hunter"),
            "{refused:?}"
        );
    }

    fs::write(path, format!("{PASSWORD}\r\n")).unwrap();
    let server = Server::spawn(Server::command(&operator).args(["--password-file", path]));
    let get = |path: &str, authorization: &str| {
        server.request(&format!("GET {path}"), &format!("localhost\r\nAuthorization: {authorization}"))
    };
    let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
    for path in ["/", "/app.js", "/metrics", "/api/status", "/api/dead-letters?group=g"] {
        let refused = server.request(&format!("GET {path}"), "localhost");
        assert_eq!(refused.status, 401, "{path}");
        assert_contains(&refused.headers["www-authenticate"], "Basic");
        for wrong in ["Bearer correct", "Bearer ", PASSWORD, "Basic ?", &basic(PASSWORD), &basic("user:")] {
            assert_eq!(get(path, wrong).status, 401, "{path} with {wrong}");
        }
        for right in [format!("bearer {PASSWORD}"), basic(&format!("anyone:{PASSWORD}"))] {
            assert_eq!(get(path, &right).status, 200, "{path} with {right}");
        }
    }
    let public = format!("zms.example.org\r\nAuthorization: Bearer {PASSWORD}");
    assert_eq!(server.request("GET /api/status", &public).status, 200);
    assert_eq!(server.request("GET /api/status", "zms.example.org").status, 401);
    server.get("/healthz");
    await_that("it is ready", || server.request("GET /readyz", "localhost").status == 200);

    if let Some(browser) = Browser::start() {
        browser.open(&server.url.replace("//", "//anyone:correct%3Ahorse@"));
        browser.await_text("#registry", "up");
    }
    assert!(!server.process.stop().expect(0).stderr.contains("horse"));
}

/// Starts a proxy that serves the page under `/zms`, and returns its port. It ends with the test process.
fn strip_prefix(upstream: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let forward = move |mut client: TcpStream| {
        let head = BufReader::new(&client).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let head: Vec<_> = head.collect();
        let path = head.first()?.split(' ').nth(1)?.strip_prefix("/zms")?.trim_start_matches('/');
        let response = send(upstream, &format!("GET /{path}"), "localhost", "").ok()?;
        let headers: Vec<_> =
            response.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
        let headers = headers.join("\r\n");
        write!(
            client,
            "HTTP/1.1 {} OK\r\nconnection: close\r\n{headers}\r\n\r\n{}",
            response.status, response.body
        )
        .ok()
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || forward(client));
        }
    });
    port
}

#[test]
fn the_page_works_under_a_prefix_without_a_final_slash() {
    let Some(browser) = Browser::start() else { return };
    let server = Server::start(&Operator::new());
    browser.open(&format!("http://127.0.0.1:{}/zms#topics", strip_prefix(server.port)));
    browser.await_text("h2", "Topics");
    assert_eq!(browser.evaluate("location.pathname"), "/zms/");
}
