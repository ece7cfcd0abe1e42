//! The SDK, `zmsctl` and the Python package, as users build them from source: `./dev test install`.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

mod installation;
mod python;
mod service;

use serde_json::Value;
use zms_integration_tests::{
    secrets,
    services::{KafkaCluster, certificates::Authority},
};

use installation::Installation;
use service::{new_registry, run, service_follows_a_migration};

#[test]
fn installed_from_git() {
    let installation = Installation::from_git();
    the_service_works(&installation);
    zmsctl_speaks_tls_and_scram(&installation);
    tls_to_zookeeper_names_the_feature_that_it_needs(&installation);
}

#[test]
fn installed_from_packages() {
    let installation = Installation::from_packages();
    the_service_works(&installation);
    let members = installation.build_workspace();
    assert_eq!(members.lines().count(), 1, "the SDK's crates joined the user's workspace: {members}");
}

fn the_service_works(installation: &Installation) {
    let report = service_follows_a_migration(|name| installation.program(name));
    assert_eq!(report["sorts_json_keys"], true, "a dependency enables serde_json/preserve_order");
}

fn zmsctl_speaks_tls_and_scram(installation: &Installation) {
    let (authority, password) = (Authority::new(), "scram-password");
    let kafka = KafkaCluster::builder().sasl_ssl(&authority).scram_user("ops", password).start().unwrap();
    let registry = new_registry();
    let zmsctl = |line: &str| {
        let environment = [("ZMS_ZK", &*registry), ("KAFKA_PASSWORD", password)];
        run(installation
            .program("zmsctl")
            .envs(environment)
            .envs(secrets::environment())
            .args(line.split(' ')))
    };
    zmsctl(&format!(
        "cluster add secured --bootstrap {} --property security.protocol=SASL_SSL --property ssl.ca.location={} \
         --property sasl.mechanism=SCRAM-SHA-256 --property sasl.username=ops \
         --property sasl.password=${{env:KAFKA_PASSWORD}}",
        kafka.bootstrap(),
        authority.pem().display(),
    ));
    zmsctl("topic create probes --cluster secured --partitions 1 --register");
    zmsctl("group add probes --topic probes");
    let report = zmsctl("verify --topic probes --group probes --count 100 -o json");
    assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["verdict"], "clean", "{report}");
}

/// The workspace's own `zmsctl` is built with this feature.
fn tls_to_zookeeper_names_the_feature_that_it_needs(installation: &Installation) {
    for (option, expected) in [("--zk-ca", "without the feature zookeeper-tls"), ("--zk-key", "--zk-ca")] {
        let mut zmsctl = installation.program("zmsctl");
        zmsctl.env("ZMS_ZK", new_registry()).args(["cluster", "list", option, "/etc/ssl/ops.pem"]);
        let refused = zmsctl.output().unwrap();
        assert_eq!(refused.status.code(), Some(2), "{refused:?}");
        assert!(String::from_utf8_lossy(&refused.stderr).contains(expected), "{refused:?}");
    }
}
