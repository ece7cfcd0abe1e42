//! An outage is one plain sentence, and the client library's text is there on request.

use zms_integration_tests::{
    cli::{Deployment, assert_contains},
    proxy::Proxy,
    services::Shared,
};

#[test]
fn a_cluster_that_does_not_respond_is_named_once() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let dead = Proxy::start(Shared::get().zookeeper().port()).unwrap();
    dead.cut();
    fixture.done(&format!("cluster set a --bootstrap {}", dead.address()));
    for command in ["doctor --wait 1s", "cluster drain a --to b --plan", "topic migrate $T --to b --plan"] {
        let running =
            ["", "--verbose", "-o json"].map(|flag| fixture.background(&format!("{command} {flag}")));
        let [plain, detailed @ ..] = running.map(|command| command.wait().stdout);
        assert_eq!(plain.matches("did not respond within").count(), 1, "{plain}");
        assert!(!plain.contains("Local: ") && !plain.contains("librdkafka"), "{plain}");
        for output in detailed {
            assert_contains(&output, "[librdkafka: ");
        }
    }
}

#[test]
fn doctor_lists_an_outage_in_place_of_the_checks_that_it_prevents() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    let _consumer = fixture.consume("$T");
    let dead = Proxy::start(Shared::get().zookeeper().port()).unwrap();
    dead.cut();
    fixture.done(&format!("cluster set a --bootstrap {}", dead.address()));
    let report = fixture.run("doctor --wait 1s --cluster a").expect(20).stdout;
    assert_eq!(report.matches("did not respond").count(), 1, "{report}");
    assert_contains(&fixture.run("doctor --wait 1s -o json").expect(20).stdout, "its members cannot be read");
}
