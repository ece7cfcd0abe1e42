use clap::{
    CommandFactory, Parser,
    error::{ContextKind, ErrorKind},
};
use zms_integration_tests::documents::{Line, command_lines, options};
use zms_sdk_client::registry::{MemoryRegistry, port::Registry};

use crate::{
    cli::Cli,
    context::{Context, Output},
    error::CommandError,
    output::view::View,
};

/// Runs command lines against an in-memory registry.
struct Operator {
    registry: MemoryRegistry,
}

impl Operator {
    fn new() -> Self {
        Self { registry: MemoryRegistry::new() }
    }

    fn run(&self, line: &str) -> Result<View, CommandError> {
        let cli =
            Cli::try_parse_from(line.split_whitespace()).unwrap_or_else(|error| panic!("{line}: {error}"));
        block_on(cli.command.run(&Context::memory(&self.registry, cli.output)))
    }

    fn json(&self, line: &str) -> serde_json::Value {
        let view = self.run(line).unwrap_or_else(|failure| panic!("{line}: {failure}"));
        serde_json::from_str(&view.render(Output::Json)).unwrap()
    }

    fn code(&self, line: &str) -> u8 {
        self.run(line).and_then(View::outcome).expect_err(line).code().into()
    }

    fn data(&self, path: &str) -> String {
        let node = block_on(self.registry.read(path)).unwrap().expect(path);
        String::from_utf8(node.data.to_vec()).unwrap()
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// Registers the clusters a and b, the topic orders on a, and its group billing.
fn populated() -> Operator {
    let operator = Operator::new();
    for line in [
        "zmsctl cluster add a --bootstrap a1:9092,a2:9092 --no-kafka-id",
        "zmsctl cluster add b --bootstrap b1:9092 --no-kafka-id",
        "zmsctl topic add orders --cluster a",
        "zmsctl group add billing --topic orders",
    ] {
        operator.json(line);
    }
    operator
}

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn documented_command_lines_parse() {
    let lines = command_lines("zmsctl");
    assert!(lines.len() > 100, "{}", lines.len());
    for Line { place, words, is_mention } in lines {
        let Err(error) = Cli::try_parse_from(&words) else { continue };
        let is_help = error.exit_code() == 0;
        let lacks_value =
            error.get(ContextKind::InvalidValue).is_some_and(|value| value.to_string().is_empty());
        let is_incomplete = lacks_value
            || matches!(
                error.kind(),
                ErrorKind::MissingRequiredArgument
                    | ErrorKind::MissingSubcommand
                    | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            );
        assert!(is_help || is_mention && is_incomplete, "{place}: {words:?}\n{error}");
    }
}

#[test]
fn documented_options_exist() {
    fn all(command: &clap::Command, into: &mut Vec<String>) {
        into.extend(command.get_opts().filter_map(|option| Some(format!("--{}", option.get_long()?))));
        into.extend(command.get_arguments().filter_map(|flag| Some(format!("--{}", flag.get_long()?))));
        command.get_subcommands().for_each(|command| all(command, into));
    }
    let mut known = Vec::new();
    all(&Cli::command(), &mut known);
    let named = ["docs/migration.md", "docs/pools.md"].map(options).concat();
    assert!(named.len() > 5, "{named:?}");
    for (place, option) in named {
        assert!(known.contains(&option), "{place}: {option}");
    }
}

#[test]
fn added_entries_are_shown_and_listed() {
    let operator = populated();
    let shown = operator.json("zmsctl group show billing");
    assert_eq!(
        (&shown["topic"], &shown["cluster"], &shown["format"]),
        (&"orders".into(), &"a".into(), &"json".into())
    );
    let table = operator.run("zmsctl cluster list").unwrap().render(Output::Table);
    let lines: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0], ["NAME", "BROKER", "BOOTSTRAP", "CLUSTERID", "FORMAT", "POOL"]);
    assert_eq!(lines[1], ["a", "kafka", "a1:9092,a2:9092", "-", "json", "-"]);
    assert_eq!(lines.len(), 3);
}

#[test]
fn every_setting_reaches_the_node() {
    let operator = populated();
    operator.json("zmsctl cluster set a --force --kafka-id X --property security.protocol=SSL --property sasl.password=${env:P}");
    operator.json("zmsctl cluster set a --force --unset-property security.protocol");
    let expected = r#"{"schema":1,"broker":"kafka","bootstrap":"a1:9092,a2:9092","clusterId":"X","properties":{"sasl.password":"${env:P}"}}"#;
    assert_eq!(operator.data("/zms/cluster/a"), expected);

    operator.json("zmsctl topic set orders --gate-addresses 10.0.0.1,10.0.0.2 --gate-cluster b --producer linger=5ms --statistics disk");
    let expected = r#"{"schema":1,"cluster":"a","gate":{"addresses":["10.0.0.1","10.0.0.2"],"cluster":"b"},"statisticsLogger":"disk","producer":{"linger":"5ms"}}"#;
    assert_eq!(operator.data("/zms/topic/orders"), expected);
    assert!(operator.json("zmsctl topic set orders --no-gate --force")["gate"].is_null());

    let line = "zmsctl group add g --topic orders --format properties --consume-from latest --broadcast --suspend --consumer sessionTimeout=10s";
    operator.json(line);
    let expected = "clusterName=a\ntype=consumergroup\nbindingTopic=orders\nbroadcast=true\nconsumeFrom=latest\nsuspend=true\ngatedIps=\ngatedCluster=\nconsumer.sessionTimeout=10s\nsdkSettingsSince=0";
    assert_eq!(operator.data("/zms/consumergroup/g"), expected);
    let resumed = operator.json("zmsctl group set g --suspend false");
    assert_eq!((&resumed["suspend"], &resumed["broadcast"]), (&false.into(), &true.into()));
}

#[test]
fn rebinding_a_group_switches_it_to_the_new_topics_cluster() {
    let operator = populated();
    operator.json("zmsctl topic add refunds --cluster b");
    let bound = operator.json("zmsctl group set billing --topic refunds");
    assert_eq!((&bound["topic"], &bound["cluster"]), (&"refunds".into(), &"b".into()));
}

#[test]
fn failures_have_the_documented_exit_codes() {
    let operator = populated();
    assert_eq!(operator.code("zmsctl cluster set a --property client.id=x"), 2);
    assert_eq!(operator.code("zmsctl cluster set a --property sasl.password=plain"), 2);
    assert_eq!(operator.code("zmsctl topic show nowhere"), 3);
    assert_eq!(operator.code("zmsctl topic add orders --cluster a"), 4);
    assert_eq!(operator.code("zmsctl cluster remove a"), 5);
    assert_eq!(operator.code("zmsctl group set billing --cluster b"), 5);
    block_on(operator.registry.create("/zms/topic/odd", "{".into())).unwrap();
    assert_eq!(operator.code("zmsctl topic list --no-broker-checks"), 7);
    assert_eq!(operator.code("zmsctl topic show odd"), 7);
    operator.registry.disconnect();
    assert_eq!(operator.code("zmsctl topic list --no-broker-checks"), 6);
}

#[test]
fn a_list_includes_unreadable_entries() {
    let operator = populated();
    block_on(operator.registry.create("/zms/topic/odd", "{".into())).unwrap();
    let table = operator.run("zmsctl topic list --no-broker-checks").unwrap().render(Output::Table);
    assert!(
        table.contains("PROBLEM") && table.contains("orders") && table.contains("/zms/topic/odd"),
        "{table}"
    );
}

#[test]
fn clients_are_shown_by_role() {
    let operator = populated();
    let path = "/zms/topic/orders/10.0.0.1||pod||2.1||2024-05-01T10:00:00||7";
    block_on(operator.registry.register(path, r#"{"proto":1}"#.into())).unwrap();
    let all = operator.json("zmsctl clients");
    assert_eq!(all.as_array().map(Vec::len), Some(1));
    assert_eq!(
        (&all[0]["role"], &all[0]["of"], &all[0]["instance"]),
        (&"producer".into(), &"orders".into(), &"pod".into())
    );
    assert_eq!(operator.json("zmsctl clients --group billing"), serde_json::json!([]));
    assert_eq!(operator.code("zmsctl clients --group nowhere"), 3);
}

#[test]
fn plain_secrets_and_control_characters_are_not_printed() {
    let operator = Operator::new();
    let data = "bootAddr=h\u{1b}[31m\nproperties.sasl.password=hunter2";
    block_on(operator.registry.create("/zms/cluster/a", data.into())).unwrap();
    for output in [Output::Table, Output::Json] {
        let shown = operator.run("zmsctl cluster show a").unwrap().render(output);
        assert!(!shown.contains("hunter2") && !shown.contains('\u{1b}'), "{shown}");
    }
}

#[test]
fn a_configuration_file_is_checked() {
    let operator = Operator::new();
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/zms.toml");
    assert_eq!(operator.json(&format!("zmsctl config check {example}"))["ok"], true);
    assert_eq!(operator.code(&format!("zmsctl config check {}", file!())), 21);
    let missing = operator.run("zmsctl config check no.toml").unwrap().render(Output::Table);
    assert!(missing.starts_with("no.toml: "), "{missing}");
}

#[test]
fn invalid_client_settings_are_refused() {
    let operator = populated();
    for (line, words) in [
        (
            "zmsctl topic set orders --producer linger=40s",
            "linger.ms is 40000 ms, message.timeout.ms is 30000 ms",
        ),
        ("zmsctl topic add late --cluster a --producer linger=soon", "linger=soon: expected a duration"),
        ("zmsctl topic set orders --producer compression=gzipp", "expected none, gzip, snappy, lz4 or zstd"),
        ("zmsctl group set billing --consumer maxPollInterval=30s", "max.poll.interval.ms is 30000 ms"),
        ("zmsctl topic set orders --producer lingr=5ms", "did you mean linger?"),
        ("zmsctl group set billing --consumer sessionTimeout=soon", "sessionTimeout=soon"),
        ("zmsctl group add g --topic orders --consumer sessionTimeout=soon", "sessionTimeout=soon"),
        ("zmsctl cluster add c --bootstrap nonsense --no-kafka-id", "nonsense is not host:port"),
        ("zmsctl cluster set a --bootstrap h:9092;h:9092", "separated by commas"),
        (
            "zmsctl topic set orders --gate-cluster b --gate-addresses 10.0.0.7;10.0.0.8",
            "separated by commas",
        ),
        ("zmsctl cluster set a --bootstrap nonsense", "nonsense is not host:port"),
    ] {
        let failure = operator.run(line).unwrap_err();
        assert_eq!(u8::from(failure.code()), 2, "{line}: {failure}");
        assert!(failure.to_string().contains(words), "{line}: {failure}");
    }
    assert_eq!(operator.data("/zms/topic/orders"), r#"{"schema":1,"cluster":"a"}"#);
    let bare = operator.json("zmsctl topic set orders --producer linger=20");
    assert_eq!(bare["producer"]["linger"], "20");
}

#[test]
fn switching_a_topic_in_use_recommends_a_migration() {
    let operator = populated();
    operator.json("zmsctl group add audit --topic orders");
    let failure = operator.run("zmsctl topic set orders --cluster b").unwrap_err();
    assert_eq!(u8::from(failure.code()), 5);
    let words = failure.to_string();
    let expected = "to migrate it: `zmsctl topic migrate orders --to b`; to switch it manually: add --force, then \
                    `zmsctl group set audit --cluster b`, `zmsctl group set billing --cluster b`";
    assert!(words.contains("in use by group audit, group billing") && words.ends_with(expected), "{words}");
    assert_eq!(operator.json("zmsctl topic set orders --cluster b --force")["cluster"], "b");
    // Without brokers, nothing shows that the stopped group would finish the old cluster.
    let refusal = operator.run("zmsctl group set audit --cluster b").unwrap_err().to_string();
    assert!(refusal.contains("unread records are unknown") && refusal.contains("--accept-loss"), "{refusal}");
    assert_eq!(operator.json("zmsctl group set audit --cluster b --accept-loss")["cluster"], "b");
}

#[test]
fn set_without_a_change_is_a_usage_error() {
    for line in [
        "zmsctl topic set orders",
        "zmsctl topic set orders --force",
        "zmsctl group set billing",
        "zmsctl group set billing --force",
        "zmsctl cluster set a",
    ] {
        let error = Cli::try_parse_from(line.split_whitespace()).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
        let words = error.to_string();
        assert!(words.contains("not provided") && words.contains("--unset-"), "{line}: {words}");
    }
}

#[test]
fn every_spelling_of_a_time_is_stored_as_milliseconds() {
    let operator = populated();
    for (group, time) in
        [("date", "2024-05-01"), ("minutes", "2024-05-01T00:00Z"), ("offset", "2024-05-01T08:00:00+0800")]
    {
        operator.json(&format!("zmsctl group add {group} --topic orders --consume-from {time}"));
        let stored = operator.data(&format!("/zms/consumergroup/{group}"));
        assert!(stored.contains(r#""consumeFrom":"timestamp:1714521600000""#), "{stored}");
    }
}
