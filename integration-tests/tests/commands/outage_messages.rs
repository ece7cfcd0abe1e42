//! An outage is one plain sentence, and the client library's text is there on request.

use zms_integration_tests::{cli::assert_contains, deployment::Deployment, services::Shared};

#[test]
fn a_cluster_that_does_not_respond_is_named_once() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let _dead = fixture.disconnect("a");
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
    let _dead = fixture.disconnect("a");
    let report = fixture.run("doctor --wait 1s --cluster a").expect(20).stdout;
    assert_eq!(report.matches("did not respond").count(), 1, "{report}");
    assert_contains(&fixture.run("doctor --wait 1s -o json").expect(20).stdout, "its members cannot be read");
}

#[test]
fn a_silent_target_passes_no_check_and_is_named_once() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let _dead = fixture.disconnect("b");
    let commands = ["topic set $T --standby b", "topic migrate $T --to b --plan"];
    let [standby, plan] = commands.map(|command| fixture.background(command)).map(|it| it.wait().expect(5));
    assert_eq!(standby.stderr.matches("did not respond").count(), 1, "{standby:?}");
    assert_contains(&plan.stdout, "0 pass, 0 warn, 1 unknown, 1 block");
}

#[test]
fn doctor_names_the_token_source_before_the_shared_entry() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done(
        "cluster set b --force --property security.protocol=SASL_PLAINTEXT --property sasl.mechanism=OAUTHBEARER",
    );
    assert_contains(&fixture.run("doctor --cluster b").expect(20).stdout, "do: check ZMS_TOKEN_FILE");
}
