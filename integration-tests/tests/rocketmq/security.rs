//! TLS, and access keys with few rights.

use std::process::Command;

use serde_json::json;
use zms_integration_tests::{
    child,
    cli::{Background, Operator, assert_contains},
    services::{RocketMqCluster, RocketMqVersion, Shared, certificates::Authority},
    wait::await_that,
};

use crate::site::{on_each_version, prepare};

#[test]
fn name_servers_and_brokers_are_reached_over_tls_with_the_properties_of_kafka() {
    on_each_version(|version| {
        if version == RocketMqVersion::V4_1 {
            return;
        }
        let authority = Authority::new();
        let cluster = RocketMqCluster::builder(version).tls(&authority).start().unwrap();
        let operator = Operator::new();
        let bootstrap = cluster.bootstrap();
        let key = authority.key_pem("service").display().to_string();
        let set = |line: &str| operator.run_line(&format!("cluster set r --force {line}")).expect(0);
        let fails = |words: &str| {
            for line in ["produce smoke x", "group lag smoke"] {
                let ended = operator.run_line(line);
                assert!(ended.code != 0 && ended.stderr.contains(words), "{line}: {ended:?}");
            }
        };
        operator.done(&["cluster", "add", "r", "--broker", "rocketmq", "--bootstrap", &bootstrap]);
        set(&format!(
            "--property security.protocol=SSL --property ssl.ca.location={}",
            authority.pem().display()
        ));
        set(&format!("--property ssl.certificate.location={key} --property ssl.key.location={key}"));
        await_that("the broker has registered", || {
            operator.run_line("topic create smoke --cluster r --partitions 2 --register --wait 60s").code == 0
        });
        operator.done(&["group", "add", "smoke", "--topic", "smoke"]);
        assert_eq!(
            operator.json(&["verify", "--topic", "smoke", "--group", "smoke", "-o", "json"])["verdict"],
            "clean"
        );

        set("--property ssl.cipher.suites=aNULL:@SECLEVEL=0");
        fails("ssl.cipher.suites");
        set("--unset-property ssl.cipher.suites");

        // The certificate names only the address.
        set(&format!("--bootstrap {}", bootstrap.replace("127.0.0.1", "localhost")));
        fails("TLS handshake failed");
        set("--property ssl.endpoint.identification.algorithm=none");
        operator.done(&["produce", "smoke", "x"]);
        set("--unset-property ssl.certificate.location --unset-property ssl.key.location");
        fails("TLS handshake failed");
        set("--unset-property ssl.ca.location");
        fails("certificate verify failed");
        set("--property ssl.ca.location=/missing.pem");
        fails("ssl.ca.location");
    });
}

#[test]
fn a_key_with_only_pub_and_sub_sends_consumes_and_follows_a_migration() {
    const CREATE_USER: i32 = 3001;
    const CREATE_ACL: i32 = 3006;
    prepare();
    if !RocketMqVersion::tested().contains(&RocketMqVersion::Current) {
        return;
    }
    let provider = "org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider";
    let cluster = RocketMqCluster::builder(RocketMqVersion::Current)
        .access_key("admin", "admin-secret")
        .setting("authorizationEnabled", "true")
        .setting("authorizationMetadataProvider", provider)
        // The harness does not sign its requests.
        .setting("authenticationWhitelist", "3001,3006")
        .setting("authorizationWhitelist", "3001,3006")
        .start()
        .unwrap();
    let create = |code, fields, body: serde_json::Value| {
        let (header, _) = cluster.brokers()[0].request(code, &fields, body.to_string().as_bytes()).unwrap();
        assert_eq!(header["code"], 0, "{header}");
    };
    let name = Shared::unique("orders");
    let user = json!({ "username": "service", "password": "service-secret", "userType": "Normal" });
    create(CREATE_USER, json!({ "username": "service" }), user);
    let entries = json!([
        { "resource": format!("Topic:{name}"), "actions": ["Pub", "Sub"], "decision": "Allow" },
        { "resource": format!("Group:{name}"), "actions": ["Sub"], "decision": "Allow" },
    ]);
    let acl = json!({ "subject": "User:service", "policies": [{ "entries": entries }] });
    create(CREATE_ACL, json!({ "subject": "User:service" }), acl);

    let operator = Operator::with_clusters();
    let command = |user: &str, line: &str| -> Command {
        let mut command = operator.command(&line.split(' ').collect::<Vec<_>>());
        command.env("KEY", user).env("SECRET", format!("{user}-secret"));
        command
    };
    let run = |user: &str, line: &str| child::run(&mut command(user, line));
    let key = "--property sasl.username=${env:KEY} --property sasl.password=${env:SECRET}";
    run("admin", &format!("cluster add r --broker rocketmq --bootstrap {} {key}", cluster.bootstrap()))
        .expect(0);
    run("admin", &format!("topic create {name} --cluster r --partitions 2 --register --wait 60s")).expect(0);
    run("admin", &format!("group add {name} --topic {name}")).expect(0);
    run("admin", &format!("group reset-offsets {name} --to earliest")).expect(0);
    run("service", &format!("produce {name} first")).expect(0);
    assert_contains(
        &run("service", &format!("consume {name} --max 1 --timeout 20s")).expect(0).stdout,
        "first",
    );
    assert_contains(&run("service", &format!("group lag {name}")).stderr, "needs Get");

    let line = format!("verify --topic {name} --group {name} --rate 200 --count 100000000 -o json");
    let verify = Background::start(command("service", &line).stdout(std::process::Stdio::piped()));
    await_that("the service runs", || {
        let rows = run("admin", &format!("group lag {name} -o json")).json();
        rows.as_array().unwrap().iter().any(|row| row["committed"].as_i64() > Some(100))
    });
    run("admin", &format!("topic migrate {name} --to a --replica-lag 1s --linger 1s")).expect(0);
    let report = verify.stop().json();
    for field in ["lost", "handledAgain", "storedTwice", "reordered", "notSent", "unknown"] {
        assert_eq!(report[field], 0, "{report}");
    }
    assert_eq!(report["clusters"], json!(["a", "r"]));
}
