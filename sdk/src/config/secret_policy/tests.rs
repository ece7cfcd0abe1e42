use zms_core::metadata::{ChangeId, SecretsMark, name::ClusterName};

use super::*;

fn cluster(bootstrap: &str, name: &str, value: &str) -> ClusterSpec {
    ClusterSpec {
        name: ClusterName::new("a").unwrap(),
        bootstrap: bootstrap.to_owned(),
        kafka_id: None,
        properties: [(name.to_owned(), value.to_owned())].into(),
        secrets: SecretsMark::default(),
        changed: ChangeId::default(),
    }
}

#[cfg(unix)]
#[test]
fn links_and_parent_directories_do_not_escape_the_list() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    std::fs::create_dir(path("kafka")).unwrap();
    for file in ["kafka/password", "kafka-other"] {
        std::fs::write(path(file), "hunter2").unwrap();
    }
    for (link, target) in [("kafka/current", "password"), ("kafka/out", "../kafka-other"), ("kafka/up", "..")]
    {
        std::os::unix::fs::symlink(target, path(link)).unwrap();
    }
    let policy = SecretPolicy { allowed: Some(vec![path("kafka")]), hosts: None };
    let inside = ["kafka/password", "kafka/current", "kafka/missing"];
    let outside =
        ["kafka-other", "kafka/../kafka-other", "kafka/out", "kafka/up/kafka-other", "kafka/x/../.."];
    for file in inside.into_iter().chain(outside) {
        let references = format!("${{file:{}}} ${{file: {} }}", path("kafka/password"), path(file));
        for (name, value) in [
            ("sasl.username", references),
            ("ssl.key.location", path(file)),
            ("sasl.kerberos.keytab", path(file)),
        ] {
            let result = policy.check(&cluster("k:1", name, &value), &[]);
            assert_eq!(result.is_ok(), inside.contains(&file), "{name}={value}");
        }
    }
}

#[test]
fn the_list_covers_what_any_entry_can_set_but_not_a_services_own_password() {
    let policy = SecretPolicy { allowed: Some(list("PW, KAFKA_*")), hosts: None };
    for (variable, is_allowed) in [("PW", true), ("KAFKA_PW", true), ("PWD", false)] {
        let cluster = cluster("k:1", "sasl.password", &format!("${{env:{variable}}}"));
        assert_eq!(policy.check(&cluster, &[]).is_ok(), is_allowed, "{variable}");
    }
    let cluster = cluster("k:1", "ssl.ca.location", "probe");
    let own = |name: &str| policy.check(&cluster, &[(name.to_owned(), "${env:OTHER}".to_owned())]);
    assert!(own("group.remote.assignor").is_err());
    assert!(own("sasl.password").is_ok());
}

#[test]
fn only_listed_hosts_get_credentials() {
    let policy = SecretPolicy { allowed: None, hosts: Some(list("*.kafka.test,login.test,[::1]:9")) };
    let allows = |bootstrap, name, value| policy.check(&cluster(bootstrap, name, value), &[]).is_ok();
    assert!(allows("A.kafka.test:1, SASL_SSL://b.kafka.test:2;[::1]:9", "sasl.mechanism", "OAUTHBEARER"));
    for other in ["a.kafka.test:1,x.test:1", "xkafka.test:1", "x.test/.kafka.test:1", "[::1]:8", ":1"] {
        assert!(!allows(other, "security.protocol", "SASL_SSL"), "{other}");
        assert!(allows(other, "security.protocol", "SSL"), "{other}");
    }
    let own = [("sasl.password".to_owned(), "hunter2".to_owned())];
    assert!(policy.check(&cluster("x.test:1", "socket.max.fails", "1"), &own).is_err());

    let endpoint = "sasl.oauthbearer.token.endpoint.url";
    assert!(allows("a.kafka.test", endpoint, "https://login.test/token"));
    for url in ["https://login.test:1@x.test/", "https://x.test#.kafka.test", "file://login.test/token"] {
        assert!(!allows("a.kafka.test", endpoint, url), "{url}");
    }
}

#[test]
fn an_entry_cannot_extend_the_kinit_command_even_without_lists() {
    let allows = |name, value| SecretPolicy::default().check(&cluster("k:1", name, value), &[]).is_ok();
    assert!(allows("sasl.kerberos.principal", "billing/host-1@EXAMPLE.TEST"));
    assert!(allows("sasl.kerberos.keytab", "/etc/my keys/billing.keytab"));
    for value in ["a;b", "$(a)", "`a`", "a\"b", "a\nb", "%{sasl.username}", "-c"] {
        assert!(
            !allows("sasl.kerberos.principal", value) && !allows("sasl.kerberos.keytab", value),
            "{value}"
        );
    }
}

#[test]
fn an_invalid_list_is_an_error() {
    for (allowed, hosts) in [("run/secrets", ""), ("/run/*", ""), ("*", ""), ("", "*"), ("", "https://a")] {
        let policy = SecretPolicy { allowed: Some(list(allowed)), hosts: Some(list(hosts)) };
        assert!(policy.validate().is_err(), "{policy:?}");
    }
}
