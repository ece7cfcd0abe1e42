//! Parses the file. Checks that need the registry are part of the plan.

use std::{collections::BTreeMap, fmt::Display, str::FromStr};

use toml::de::{DeTable, DeValue};
use zms_core::{
    metadata::{MAX_SIZE, PoolSettings, path, property::is_plain_secret, unknown_fields},
    migration::CutoverOffsets,
};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{BrokerKind, Format, GrayRelease, GroupMeta, StatisticsLogger},
    spi::NewTopic,
};

use super::{
    ClusterTable, Encoding, GroupTable, Placement, RegistryFile, SCHEMA, TopicTable,
    fields::{EXTRA, OMITTED_SECRETS},
    table::{Fault, Lines, Place, Table, integer},
};
use crate::{
    ops::{brokers::configs, failure_topics::links::Role, registry::migration_nodes::MigrationNodes},
    time,
};

impl RegistryFile {
    /// Returns every fault that it finds, but only the first syntax error.
    pub(crate) fn parse(data: &[u8]) -> Result<Self, Vec<Fault>> {
        let text = str::from_utf8(data).map_err(|error| {
            let line = Lines::of(data).at(error.valid_up_to());
            vec![Fault { line, message: "not UTF-8; save the file in that encoding".to_owned() }]
        })?;
        let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
        let mut parser = Parser { lines: Lines::of(text.as_bytes()), faults: Vec::new() };
        // The parser needs memory for every token and every error, also of a large file that is not TOML at
        // all.
        if let Some(Err(error)) = first_statement(&text).map(DeTable::parse) {
            parser.fault(error.span().map_or(0, |span| span.start), error.message());
            return Err(parser.faults);
        }
        match DeTable::parse(&text) {
            Ok(root) => {
                let file = parser.file(root.get_ref());
                if parser.faults.is_empty() {
                    return Ok(file);
                }
            }
            Err(error) => parser.fault(error.span().map_or(0, |span| span.start), error.message()),
        }
        Err(parser.faults)
    }
}

/// Returns the text up to the end of its first line with content, unless a value may continue on the next.
fn first_statement(text: &str) -> Option<&str> {
    let mut end = 0;
    let line = text.split_inclusive('\n').find(|line| {
        end += line.len();
        !line.trim().is_empty() && !line.trim_start().starts_with('#')
    })?;
    let may_continue = |(at, _): (usize, &str)| {
        ["[", "{", r#"""""#, "'''"].iter().any(|opening| line[at + 1..].trim_start().starts_with(opening))
    };
    (!line.match_indices('=').any(may_continue)).then(|| &text[..end])
}

struct Parser {
    lines: Lines,
    faults: Vec<Fault>,
}

impl Parser {
    fn fault(&mut self, offset: usize, message: impl Display) {
        self.faults.push(Fault { line: self.lines.at(offset), message: message.to_string() });
    }

    fn file(&mut self, root: &DeTable<'_>) -> RegistryFile {
        let mut file = RegistryFile::default();
        if root.is_empty() {
            self.fault(0, "the file is empty");
        }
        for (key, value) in root {
            let (at, value) = (key.span().start, value.get_ref());
            match &**key.get_ref() {
                "schema" if integer(value) == Some(SCHEMA.into()) => {}
                "schema" => self.fault(at, format!("this version of zmsctl reads schema {SCHEMA}")),
                "clusters" => file.clusters = self.section("cluster", at, value, |_, table| cluster(table)),
                "topics" => file.topics = self.section("topic", at, value, topic),
                "groups" => file.groups = self.section("group", at, value, group),
                "migrations" => file.migrations = self.section("migration", at, value, migration),
                "unreadable" => {
                    file.unreadable =
                        self.section("znode", at, value, |path: &String, table| unreadable(path, table));
                }
                other => self.fault(
                    at,
                    format!("unknown key {other}; expected clusters, topics, groups or migrations"),
                ),
            }
        }
        file
    }

    /// `read` returns `None` only after it has recorded a fault.
    fn section<N: FromStr<Err: Display> + Ord, T>(
        &mut self,
        kind: &'static str,
        at: usize,
        section: &DeValue<'_>,
        read: impl Fn(&N, &mut Table<'_>) -> Option<T>,
    ) -> BTreeMap<N, (Place, T)> {
        let (mut entries, expected) =
            (BTreeMap::new(), format!("expected one table for each {kind}, such as [{kind}s.NAME]"));
        let Some(section) = section.as_table() else {
            self.fault(at, expected);
            return entries;
        };
        for (key, value) in section {
            let at = key.span().start;
            match (key.get_ref().parse(), value.get_ref().as_table()) {
                (Err(error), _) => self.fault(at, error),
                (_, None) => self.fault(at, &expected),
                (Ok(name), Some(table)) => {
                    let mut table = Table::new(kind, key.get_ref(), self.lines.at(at), table, &self.lines);
                    let entry = read(&name, &mut table);
                    let place = table.finish(&mut self.faults);
                    entries.extend(entry.map(|entry| (name, (place, entry))));
                }
            }
        }
        entries
    }
}

fn cluster(table: &mut Table<'_>) -> Option<ClusterTable> {
    let properties = table.settings("properties");
    for (name, _) in properties.iter().filter(|(name, value)| is_plain_secret(name, value)) {
        let reason = "a secret; write ${env:NAME} or ${file:/path}, which each client resolves locally";
        table.fault(&format!("properties.{name}"), reason);
    }
    let broker = table.parsed("broker", |text| match text.trim() {
        "" => Err("expected a broker type, such as kafka"),
        text if text.eq_ignore_ascii_case("kafka") => Ok(BrokerKind::Kafka),
        text if text.eq_ignore_ascii_case("rocketmq") => Ok(BrokerKind::RocketMq),
        text => Ok(BrokerKind::Other(text.to_owned())),
    });
    let mut entry = ClusterTable {
        bootstrap: table.text("bootstrap").unwrap_or_default(),
        broker: broker.unwrap_or_default(),
        cluster_id: table.text("cluster_id"),
        server_ips: table.text("server_ips"),
        pool: PoolSettings {
            pool: table.parsed("pool", PoolSettings::parse_name),
            max_replicas: table.count("max_replicas", i32::MAX).map(|limit| limit.unsigned_abs().into()),
            max_rate: table.count("max_rate", i32::MAX).map(|limit| limit.unsigned_abs().into()),
        },
        properties,
        omitted_secrets: table.list(OMITTED_SECRETS, String::from_str).unwrap_or_default(),
        encoding: encoding(table),
    };
    adopt_exported_pool(&mut entry);
    table.is_valid().then_some(entry)
}

/// Version 0.1.1 exports a cluster's pool among the fields that it does not know.
fn adopt_exported_pool(table: &mut ClusterTable) {
    let Some(extra) = &mut table.encoding.extra else { return };
    let path = format!("{}/exported", path::CLUSTERS);
    let none = PoolSettings::default();
    if let Some(pool) =
        PoolSettings::of_fields(&path, extra).ok().filter(|pool| *pool != none && table.pool == none)
        && let Ok(others) = unknown_fields(&path, extra.as_bytes())
    {
        (table.pool, *extra) = (pool, others);
    }
}

fn topic(name: &TopicName, table: &mut Table<'_>) -> Option<TopicTable> {
    if !table.has("pool") {
        table.require("cluster");
    } else if table.has("cluster") {
        table.fault("pool", "expected either a cluster or a pool");
    }
    let cluster = table.parsed("cluster", ClusterName::from_str);
    let pool = table.parsed("pool", PoolSettings::parse_name);
    let placement = Placement { pool, needs_standby: table.take_if_true("standby"), ..Placement::default() };
    let standby = table.parsed("standby", ClusterName::from_str);
    let statistics = table.parsed("statistics", |text| match text {
        "message" => Ok(StatisticsLogger::Message),
        "disk" => Ok(StatisticsLogger::Disk),
        _ => Err("expected message or disk"),
    });
    let partitions = table.count("partitions", 100_000);
    let replication = table.count("replication", 100);
    let mut settings = table.settings("config");
    for (name, value) in &mut settings {
        *value = configs::parse(name, value);
    }
    if (replication.is_some() || !settings.is_empty()) && !table.has("partitions") {
        table.fault("partitions", "this key is required beside `replication` or `config`");
    }
    let request =
        partitions.map(|partitions| NewTopic { topic: name.clone(), partitions, replication, settings });
    let (gate, producer, encoding) = (gate(table), table.settings("producer"), encoding(table));
    (cluster.is_some() || placement.pool.is_some()).then_some(TopicTable {
        cluster,
        placement,
        standby,
        gate,
        statistics: statistics.unwrap_or_default(),
        producer,
        request,
        encoding,
    })
}

fn group(name: &GroupName, table: &mut Table<'_>) -> Option<GroupTable> {
    table.require("topics");
    let listed = table.list("topics", TopicName::from_str);
    let topics = listed.clone().unwrap_or_default();
    if listed.is_some_and(|it| it.is_empty())
        || (1..topics.len()).any(|at| topics[..at].contains(&topics[at]))
    {
        table.fault("topics", "expected one or more different topics");
    }
    let mut topic_clusters = BTreeMap::new();
    for (name, cluster) in table.settings("topic_clusters") {
        match topics.iter().find(|topic| topic.as_str() == name).zip(cluster.parse().ok()) {
            Some((topic, cluster)) => drop(topic_clusters.insert(topic.clone(), cluster)),
            None => table.fault(
                &format!("topic_clusters.{name}"),
                "expected the cluster of one of the group's topics",
            ),
        }
    }
    let mut encoding = encoding(table);
    let [retry_topic, dead_letter_topic] = take_exported_links(&mut encoding);
    let entry = GroupTable {
        topics,
        cluster: table.parsed("cluster", ClusterName::from_str),
        topic_clusters,
        gate: gate(table),
        consume_from: table.parsed("consume_from", time::consume_from).unwrap_or_default(),
        broadcast: table.flag("broadcast"),
        suspend: table.flag("suspend"),
        retry_topic: link(name, table, "retries", Role::Retries, retry_topic),
        dead_letter_topic: link(name, table, "dead_letters", Role::DeadLetters, dead_letter_topic),
        consumer: table.settings("consumer"),
        encoding,
    };
    table.is_valid().then_some(entry)
}

/// `exported` applies if the table lacks the key.
fn link(
    group: &GroupName,
    table: &mut Table<'_>,
    key: &'static str,
    role: Role,
    exported: Option<TopicName>,
) -> Option<TopicName> {
    let Some(choice) = table.link(key) else { return exported };
    role.resolve(group, &choice).map_err(|reason| table.fault(key, reason)).ok().flatten()
}

/// Version 0.1.2 exports a group's retry topic and dead-letter topic among the fields that it does not know.
fn take_exported_links(encoding: &mut Encoding) -> [Option<TopicName>; 2] {
    let Some(extra) = &mut encoding.extra else { return [None, None] };
    let path = format!("{}/exported", path::GROUPS);
    let links = GroupMeta::links_of_fields(&path, extra);
    if links.iter().any(Option::is_some)
        && let Ok(others) = unknown_fields(&path, extra.as_bytes())
    {
        *extra = others;
    }
    links
}

fn gate(table: &mut Table<'_>) -> Option<GrayRelease> {
    const KEYS: [&str; 2] = ["gate.addresses", "gate.cluster"];
    if KEYS.iter().any(|key| table.has(key)) {
        for key in KEYS {
            table.require(key);
        }
    }
    let (addresses, cluster) =
        (table.list(KEYS[0], String::from_str), table.parsed(KEYS[1], ClusterName::from_str));
    if addresses.as_ref().is_some_and(Vec::is_empty) {
        table.fault(KEYS[0], "expected at least one address");
    }
    Some(GrayRelease { addresses: addresses?, cluster: cluster? })
}

fn encoding(table: &mut Table<'_>) -> Encoding {
    let format = table.parsed("format", |text| match text {
        "json" => Ok(Format::Json),
        "properties" => Ok(Format::Properties),
        _ => Err("expected json or properties"),
    });
    Encoding { format, extra: table.text(EXTRA) }
}

fn migration(topic: &TopicName, table: &mut Table<'_>) -> Option<MigrationNodes> {
    table.require("record");
    let (record, children) = (table.text("record"), table.settings("nodes"));
    for (name, data) in &children {
        let key = format!("nodes.{name}");
        if GroupName::new(name.strip_prefix("g-").unwrap_or(name)).is_err() || data.len() > MAX_SIZE {
            table.fault(&key, "not a valid znode");
        } else if name == "offsets"
            && let Err(error) = CutoverOffsets::parse(&path::migration_offsets(topic), data.as_bytes())
        {
            table.fault(&key, error);
        }
    }
    let nodes = MigrationNodes::parse(&path::migration(topic), record?, children);
    let nodes =
        nodes.map_err(|error| error.to_string()).and_then(|it| it.ok_or("describes no migration".to_owned()));
    nodes.map_err(|reason| table.fault("record", reason)).ok()
}

fn unreadable(path: &str, table: &mut Table<'_>) -> Option<()> {
    for key in ["problem", "data", "data_base64"] {
        table.text(key);
    }
    if !path.starts_with("/zms/") {
        table.fault("problem", "expected a table that is named after the path of an entry");
    }
    table.is_valid().then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_first_statement_is_parsed_by_itself() {
        assert_eq!(first_statement("# a\n\n[12:00] INFO up\nmore\n"), Some("# a\n\n[12:00] INFO up\n"));
        assert_eq!(first_statement("schema = 1\n[topics.a]\n"), Some("schema = 1\n"));
        assert_eq!(first_statement("groups.g.topics = [\n'a']\n"), None);
    }
}
