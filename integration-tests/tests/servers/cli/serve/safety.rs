//! What the server refuses, and what it never serves.

use std::{io::Read, net::TcpStream};

use serde_json::json;
use zms_integration_tests::{
    cli::{Operator, Server, assert_contains},
    deployment::Deployment,
    services::Shared,
    wait::TIMEOUT,
};

const TABLES: [&str; 5] = ["topics", "groups", "clients", "migrations", "findings"];

#[test]
fn only_reads_with_a_local_host_name_are_answered() {
    let server = Server::start(&Operator::new());
    for path in ["/", "/app.js", "/metrics", "/api/status", "/api/topics"] {
        for (method, host, status) in [
            ("GET", "localhost:1", 200),
            ("GET", "127.0.0.1", 200),
            ("GET", "other.invalid", 403),
            ("GET", "", 403),
            ("POST", "localhost", 405),
            ("DELETE", "localhost", 405),
        ] {
            let response = server.request(&format!("{method} {path}"), host);
            assert_eq!(response.status, status, "{method} {path} for {host}");
            assert_contains(
                &response.headers["content-security-policy"],
                "default-src 'none'; script-src 'self';",
            );
            assert_eq!(response.headers["x-content-type-options"], "nosniff");
        }
    }

    let mut silent = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    silent.set_read_timeout(Some(TIMEOUT)).unwrap();
    silent.read_to_end(&mut Vec::new()).expect("the server closes a connection that sends nothing");
    assert!(!server.process.stop().expect(0).stderr.contains("not a loopback address"));
}

#[test]
fn another_address_than_loopback_causes_a_warning() {
    let server =
        Server::spawn(&mut Operator::new().command(&["serve", "-o", "json", "--listen", "0.0.0.0:0"]));
    assert_eq!(server.request("GET /api/status", "monitoring.invalid").status, 200);
    assert_contains(
        &server.process.stop().expect(0).stderr,
        "not a loopback address, and the page has no authentication",
    );
}

#[test]
fn no_secret_is_served() {
    const SECRET: &str = "hunter2";
    let (fixture, bootstrap) = (Deployment::empty(), Shared::get().a().bootstrap());
    let entry =
        |properties| json!({ "schema": 1, "bootstrap": bootstrap, "properties": properties }).to_string();
    let login = |password: &str| {
        let protocol = "SASL_PLAINTEXT";
        entry(
            json!({ "security.protocol": protocol, "sasl.mechanism": "PLAIN", "sasl.username": "u", "sasl.password": password }),
        )
    };
    let jaas = format!("PlainLoginModule required password=\"{SECRET}\";");
    fixture.operator.create_nodes(&[
        ("/zms/cluster/plain", &login(SECRET)),
        ("/zms/cluster/reference", &login("${env:KAFKA_PASSWORD}")),
        ("/zms/cluster/half-reference", &login(&format!("${{{SECRET}"))),
        (
            "/zms/cluster/key",
            &entry(json!({ "security.protocol": "SSL", "ssl.key.pem": SECRET, "ssl.key.password": SECRET })),
        ),
        ("/zms/cluster/java", &format!("bootAddr={bootstrap}\nproperties.sasl.jaas.config={jaas}")),
        ("/zms/cluster/list", &entry(json!({ "sasl.password": [SECRET] }))),
        ("/zms/cluster/text", &entry(json!(format!("sasl.password={SECRET}")))),
        ("/zms/cluster/truncated", login(SECRET).trim_end_matches('}')),
        (
            "/zms/topic/t",
            &json!({ "schema": 1, "cluster": "plain", "producer": { "sasl.password": SECRET } }).to_string(),
        ),
        ("/zms/consumergroup/g", &json!({ "schema": 1, "cluster": "reference", "topic": "t" }).to_string()),
    ]);
    fixture
        .register("/zms/topic/t/10.0.0.1||pod||1||t||1", &json!({ "proto": 5, "token": SECRET }).to_string());

    let mut command = Server::command(&fixture.operator);
    command.args(["--wait", "2s", "--acl", "open"]);
    let server =
        Server::spawn(command.env("ZMS_ZK_AUTH", format!("ops:{SECRET}")).env("KAFKA_PASSWORD", SECRET));
    let status = server.await_current();
    assert_eq!((status["clusters"].as_array().unwrap().len(), &status["counts"]["clients"]), (8, &json!(1)));
    assert_contains(
        &server.get("/api/findings").body,
        "sasl.password is stored in the registry in plain text",
    );

    let tables = TABLES.map(|table| format!("/api/{table}?limit=1000"));
    for path in tables.iter().map(String::as_str).chain(["/", "/metrics", "/api/status", "/api/history"]) {
        let body = server.get(path).body;
        assert!(!body.contains(SECRET), "{path}: {body}");
    }
    let stderr = server.process.stop().expect(0).stderr;
    assert!(!stderr.contains(SECRET), "{stderr}");
}
