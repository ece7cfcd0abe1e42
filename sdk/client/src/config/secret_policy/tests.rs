use zms_core::metadata::{ChangeId, ClusterSpec, SecretsMark, name::ClusterName};

use super::*;
use crate::engine::admin_spec::admin_spec;

const PASSWORD: &str = "security.protocol=SASL_SSL sasl.mechanism=PLAIN sasl.password=${env:PW}";

fn policy(allowed: &str, hosts: &str, insecure_hosts: &str) -> SecretPolicy {
    let [allowed, hosts, insecure_hosts] = [allowed, hosts, insecure_hosts].map(list);
    SecretPolicy { allowed, hosts, insecure_hosts, has_no_entries: false }
}

fn pairs(text: &str) -> Vec<(String, String)> {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn cluster(bootstrap: &str, properties: Vec<(String, String)>) -> ClusterSpec {
    ClusterSpec {
        name: ClusterName::new("a").unwrap(),
        bootstrap: bootstrap.to_owned(),
        kafka_id: None,
        properties: properties.into_iter().collect(),
        secrets: SecretsMark::default(),
        changed: ChangeId::default(),
    }
}

/// Checks a client with these `NAME=VALUE` properties, and expects the same result for its admin client.
#[track_caller]
fn check(policy: &SecretPolicy, bootstrap: &str, entry: &str, own: &str) -> Result<(), String> {
    let (cluster, own) = (cluster(bootstrap, pairs(entry)), pairs(own));
    let result = policy.check(&ClientProperties::new(&cluster, &own));
    assert_eq!(policy.check(&ClientProperties::new(&admin_spec(&cluster, &own), &[])), result);
    result
}

fn allows_property(policy: &SecretPolicy, name: &str, value: &str) -> bool {
    let cluster = cluster("k:1", vec![(name.to_owned(), value.to_owned())]);
    policy.check(&ClientProperties::new(&cluster, &[])).is_ok()
}

#[test]
fn without_lists_an_entry_gets_nothing_local_and_the_error_has_the_line_that_allows_it() {
    let entry = format!("{PASSWORD} sasl.username=${{file:/run/k/user}} ssl.ca.location=/etc/ca.pem");
    let error = check(&policy("OLD_*", "", ""), "k1:1,k2:1", &entry, "").unwrap_err();
    let line = "`export ZMS_SECRETS_ALLOW='OLD_*,PW,/run/k/user,/etc/ca.pem' ZMS_SECRETS_HOSTS=k1:1,k2:1`";
    assert!(error.ends_with(line), "{error}");
    assert_eq!(
        check(&policy("PW,/run/k/user,/etc/ca.pem", "k1:1,k2:1", ""), "k1:1,k2:1", &entry, ""),
        Ok(())
    );

    for (entry, own) in [
        ("security.protocol=SASL_SSL sasl.mechanism=OAUTHBEARER", ""),
        ("security.protocol=SASL_SSL", ""),
        ("security.protocol=SASL_SSL sasl.mechanism=PLAIN sasl.mechanisms=GSSAPI", ""),
        ("security.protocol=SASL_SSL sasl.mechanism=PLAIN", "sasl.password=own"),
        ("security.protocol=SSL", "ssl.key.pem=own"),
        ("", PASSWORD),
    ] {
        let error = check(&SecretPolicy::default(), "k:1", entry, own).unwrap_err();
        assert!(error.ends_with("`export ZMS_SECRETS_HOSTS=k:1`"), "{entry} {own}: {error}");
    }
}

#[test]
fn the_suggested_line_never_allows_more_than_the_entry_names() {
    for value in ["${env:A*}", "${env:A,B}", "${file:/a,/etc}"] {
        let error =
            check(&SecretPolicy::default(), "k:1", &format!("sasl.username={value}"), "").unwrap_err();
        assert!(!error.contains("export"), "{error}");
    }
}

#[test]
fn a_client_that_sends_nothing_local_needs_no_list() {
    for (entry, own) in [
        ("security.protocol=SSL ssl.ca.location=probe", "client.rack=${env:ZONE}"),
        ("security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=u sasl.password=stored", ""),
        ("", "sasl.password=own ssl.key.location=/own.pem"),
    ] {
        assert_eq!(check(&SecretPolicy::default(), "k:1", entry, own), Ok(()), "{entry} {own}");
    }
    let without_registry = SecretPolicy { has_no_entries: true, ..SecretPolicy::default() };
    assert_eq!(check(&without_registry, "k:1", "", PASSWORD), Ok(()));
}

#[test]
fn only_the_service_can_turn_off_tls_or_its_verification() {
    for weakening in ["security.protocol=sasl_plaintext", "ssl.endpoint.identification.algorithm=none"] {
        let entry = format!("{PASSWORD} {weakening}");
        let error = check(&policy("PW", "k", ""), "k:1", &entry, "").unwrap_err();
        assert!(error.ends_with("`export ZMS_SECRETS_INSECURE_HOSTS=k:1`"), "{error}");
        assert_eq!(check(&policy("PW", "", "k"), "k:1", &entry, ""), Ok(()));
        assert_eq!(check(&policy("PW", "k", ""), "k:1", &entry, weakening), Ok(()));
    }
    let endpoint = format!("{PASSWORD} {TOKEN_ENDPOINT}=http://k/token");
    assert!(check(&policy("PW", "k", ""), "k:1", &endpoint, "").is_err());
    assert_eq!(check(&policy("PW", "", "k"), "k:1", &endpoint, ""), Ok(()));
}

#[test]
fn rocketmq_needs_no_tls_for_a_password_with_which_it_only_signs() {
    let kind = zms_core::routing::resolve::BROKER_KIND_PROPERTY;
    let entry = |user| format!("{kind}=rocketmq sasl.username={user} sasl.password=${{env:PW}}");
    assert!(check(&policy("PW", "", ""), "r:1", &entry("shop"), "").is_err());
    assert_eq!(check(&policy("PW", "r", ""), "r:1", &entry("shop"), ""), Ok(()));
    assert!(check(&policy("PW", "r", ""), "r:1", &entry("${env:PW}"), "").is_err());
}

#[test]
fn an_entry_cannot_add_a_ca_to_those_of_the_service() {
    let (cluster, own) = (cluster("k:1", pairs("ssl.ca.pem=other")), pairs("ssl.ca.location=probe"));
    assert_eq!(ClientProperties::new(&cluster, &[]).into_cluster(), cluster);
    assert!(ClientProperties::new(&cluster, &own).into_cluster().properties.is_empty());
    let admin = ClientProperties::new(&admin_spec(&cluster, &own), &[]).into_cluster();
    assert_eq!(Vec::from_iter(admin.properties), own);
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
    let policy = policy(&path("kafka"), "", "");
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
            assert_eq!(allows_property(&policy, name, &value), inside.contains(&file), "{name}={value}");
        }
    }
}

#[test]
fn the_list_covers_what_any_entry_can_set_but_not_a_services_own_password() {
    let policy = policy("PW, KAFKA_*", "", "");
    for (variable, is_allowed) in [("PW", true), ("KAFKA_PW", true), ("PWD", false)] {
        let value = format!("${{env:{variable}}}");
        assert_eq!(allows_property(&policy, "sasl.password", &value), is_allowed, "{variable}");
    }
    let cluster = cluster("k:1", Vec::new());
    let added =
        |name| policy.check(&ClientProperties::new(&cluster, &pairs(&format!("{name}=${{env:OTHER}}"))));
    assert!(added("group.remote.assignor").is_err());
    assert!(added("sasl.password").is_ok());
    let error = policy.check(&ClientProperties::new(&cluster, &pairs("group.remote.assignor=${env:PW}")));
    let error = error.unwrap_err();
    assert!(error.contains("k:1 would get credentials"), "{error}");
}

#[test]
fn only_listed_hosts_get_credentials() {
    let policy = policy("PW", "*.kafka.test,login.test,[::1]:9", "");
    let allows = |bootstrap, entry: &str| check(&policy, bootstrap, entry, "").is_ok();
    assert!(allows("A.kafka.test:1, SASL_SSL://b.kafka.test:2;[::1]:9", PASSWORD));
    for other in ["a.kafka.test:1,x.test:1", "xkafka.test:1", "x.test/.kafka.test:1", "[::1]:8", ":1"] {
        assert!(!allows(other, PASSWORD) && allows(other, "security.protocol=SSL"), "{other}");
    }
    assert!(allows("a.kafka.test", &format!("{TOKEN_ENDPOINT}=https://login.test/token")));
    for url in ["https://login.test:1@x.test/", "https://x.test#.kafka.test", "file://login.test/token"] {
        assert!(!allows("a.kafka.test", &format!("{TOKEN_ENDPOINT}={url}")), "{url}");
    }
}

#[test]
fn an_entry_cannot_extend_the_kinit_command() {
    let allows = |name, value| allows_property(&policy("/", "", ""), name, value);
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
        let policy = policy(allowed, hosts, "");
        assert!(policy.validate().is_err(), "{policy:?}");
    }
}

#[test]
fn an_address_with_another_protocol_is_refused_by_name() {
    let check = |bootstrap, entry| {
        ClientProperties::new(&cluster(bootstrap, pairs(entry)), &[]).check_address_protocols()
    };
    assert_eq!(check("PLAINTEXT://k:1,k:2", ""), Ok(()));
    assert_eq!(check("sasl_ssl://k:1", PASSWORD), Ok(()));
    assert!(check("k:1,SASL_SSL://k:2", "").unwrap_err().contains("set security.protocol=SASL_SSL"));
    assert!(check("PLAINTEXT://k:1", PASSWORD).unwrap_err().contains("security.protocol differs"));
}
