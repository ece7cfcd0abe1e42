//! Control characters from the registry, files and arguments do not reach the output.

use zms_integration_tests::{child, cli::Operator, services::Shared};

/// Sets the terminal's title and clears its screen, in the notation of JSON and TOML.
const CONTROLS: &str = r"marker\u001b]0;title\u0007\u009b2J";

#[test]
fn results_errors_and_logs_have_no_control_characters() {
    let operator = Operator::new();
    let bootstrap = Shared::get().a().bootstrap();
    let cluster = format!(
        r#"{{"schema":1,"bootstrap":"{bootstrap}","broker":"{CONTROLS}","clusterId":"{CONTROLS}","properties":{{"{CONTROLS}":"1"}}}}"#
    );
    let topic = format!(r#"{{"schema":1,"cluster":"a","producer":{{"{CONTROLS}":"1"}}}}"#);
    let group = r#"{"schema":1,"cluster":"a","topic":"t"}"#;
    operator.create_nodes(&[
        ("/zms/cluster/a", &cluster),
        ("/zms/topic/t", &topic),
        ("/zms/consumergroup/g", group),
    ]);
    let file = format!("{}/{}.toml", env!("CARGO_TARGET_TMPDIR"), Shared::unique("escaping"));
    std::fs::write(&file, format!("\"{CONTROLS}\" = 1\n")).unwrap();

    for arguments in [
        &["cluster", "show", "a"][..],
        &["cluster", "show", "a", "-o", "json"],
        &["topic", "list"],
        &["topic", "show", "t"],
        &["doctor"],
        &["produce", "t", "x"],
        &["consume", "g"],
        &["config", "check", &file],
        &["marker\u{9b}2J\r"],
    ] {
        let ended = child::run(operator.command(arguments).env("RUST_LOG", "debug"));
        let output = ended.stdout + &ended.stderr;
        assert!(output.contains("marker"), "{arguments:?}: {output:?}");
        assert!(
            !output.contains(|char: char| char.is_control() && char != '\n'),
            "{arguments:?}: {output:?}"
        );
    }
    std::fs::remove_file(file).unwrap();
}
