//! Runs the commands of `docs/getting-started.md`, and secures its registry as `docs/security.md` says.

use zms_integration_tests::{
    cli::{Operator, Shell, assert_contains},
    documents::scripts,
    programs::built,
    services::Shared,
};

#[test]
fn the_guide_commands_work() {
    let operator = Operator::new();
    let directory = tempfile::tempdir().unwrap();
    let prelude = format!("cd '{}' && export ZMS_STATE_DIR=$PWD", directory.path().display());
    let shell =
        Shell { operator: &operator, clusters: [Shared::get().a(), Shared::get().b()], prelude: &prelude };
    shell.follow_guide();

    let script = |page, words| scripts(page).into_iter().find(|script| script.contains(words)).expect(words);
    let program = format!("'{}'", built("json_orders").display());
    let orders =
        script("docs/getting-started.md", "json_orders").replace("cargo run -q --bin json_orders", &program);
    let ran = shell.paste(&orders).expect(0);
    assert_contains(&ran.stdout, "billed order 2");
    assert_contains(&ran.stdout, "order 1 has no amount");
    assert_contains(&ran.stderr, "replayed 1 letter");

    let secure = script("docs/security.md", "zmsctl secure");
    let as_service = r#"ZMS_ZK_AUTH="services:$(cat secrets/zookeeper-services)" zmsctl"#;
    let refused = shell.paste(&format!(
        "{secure}{as_service} produce orders paid\n{as_service} group set billing --suspend"
    ));
    assert_contains(&refused.expect(5).stderr, "/zms/consumergroup/billing");
}
