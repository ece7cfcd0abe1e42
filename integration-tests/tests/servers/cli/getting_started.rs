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

    let secure = script("docs/security.md", "zmsctl apply");
    let refused =
        shell.paste(&format!("{secure}ZMS_ZK_AUTH=guest:guest zmsctl group set billing --suspend")).expect(5);
    assert_contains(&refused.stderr, "which letters of dlq.billing were replayed");
    assert_contains(&refused.stderr, "/zms/consumergroup/billing");
}
