//! Parses the file. Checks that need the registry are part of the plan.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    str::FromStr,
};

use toml::de::{DeTable, DeValue};
use zms_core::{
    metadata::{MAX_SIZE, PoolSettings, name::fits_a_node, path, property::is_plain_secret, unknown_fields},
    migration::CutoverOffsets,
    text::excerpt,
};
use zms_sdk_client::{ClusterName, GroupName, TopicName, engine::NewTopic};
use zms_sdk_operator::admin::{BrokerKind, Format, GrayRelease, GroupMeta, StatisticsLogger};

use super::{
    ClusterTable, Encoding, GroupTable, Placement, RegistryFile, SCHEMA, TopicTable,
    fields::{EXTRA, OMITTED_SECRETS},
    parts::{self, Part},
    table::{Fault, Lines, MAX_FAULTS, Place, Table, integer},
};
use crate::{
    ops::{brokers::configs, failure_topics::links::Role, registry::migration_nodes::MigrationNodes},
    time,
};

/// The memory that a plan may need, which leaves room for the process within 1 GiB.
const MAX_PLAN_BYTES: usize = 800 << 20;
// The measured memory of a plan and its report.
const PER_BYTE: usize = 10;
const PER_ENTRY: usize = 8000;
const PER_TOKEN: usize = 320;
/// An `extra` and a `record` are JSON inside a string.
const PER_JSON_VALUE: usize = 640;

impl RegistryFile {
    /// Returns the faults that it finds, but only the first syntax error. With `is_limited`, it refuses a
    /// file whose plan would need more than 1 GiB of memory.
    pub(crate) fn parse(data: &[u8], is_limited: bool) -> Result<Self, Vec<Fault>> {
        let refuse = |line, message: &str| vec![Fault { line, message: message.to_owned() }];
        let text = zms_core::text::decode(data).map_err(|error| refuse(error.line, &error.to_string()))?;
        let mut parser = Parser { lines: Lines::of("", 1), faults: Vec::new() };
        let mut file = Self::default();
        let (mut first_line, mut is_empty, mut memory) = (1, true, 0);
        for Part { text, tokens, is_cut } in parts::split(&text, is_limited) {
            let text = text.replace("\r\n", "\n");
            parser.lines = Lines::of(&text, first_line);
            first_line = parser.lines.at(text.len());
            let root = DeTable::parse(&text).map_err(|error| {
                refuse(parser.lines.at(error.span().map_or(0, |it| it.start)), error.message())
            })?;
            if is_cut {
                return Err(refuse(
                    first_line,
                    "too much text follows the last header such as [topics.NAME]; add --no-limit",
                ));
            }
            let entries = root.get_ref().values().filter_map(|it| Some(it.get_ref().as_table()?.len()));
            let json_values = text.matches([',', '[', '{']).count();
            memory += text.len() * PER_BYTE
                + entries.sum::<usize>() * PER_ENTRY
                + tokens * PER_TOKEN
                + json_values * PER_JSON_VALUE;
            if is_limited && memory > MAX_PLAN_BYTES {
                return Err(refuse(
                    first_line,
                    "the file would need more than 1 GiB of memory; add --no-limit",
                ));
            }
            is_empty &= root.get_ref().is_empty();
            parser.part(root.get_ref(), &mut file);
        }
        if is_empty {
            return Err(refuse(1, "the file is empty"));
        }
        if parser.faults.is_empty() { Ok(file) } else { Err(parser.faults) }
    }
}

struct Parser {
    /// Those of the current part.
    lines: Lines,
    faults: Vec<Fault>,
}

impl Parser {
    fn fault(&mut self, offset: usize, message: impl Display) {
        if self.faults.len() < MAX_FAULTS {
            self.faults.push(Fault { line: self.lines.at(offset), message: excerpt(&message) });
        }
    }

    fn part(&mut self, root: &DeTable<'_>, file: &mut RegistryFile) {
        for (key, value) in root {
            let (at, value) = (key.span().start, value.get_ref());
            match &**key.get_ref() {
                "schema" if integer(value) == Some(SCHEMA.into()) => {}
                "schema" => self.fault(at, format!("this version of zmsctl reads schema {SCHEMA}")),
                "clusters" => {
                    self.section("cluster", at, value, &mut file.clusters, |_, table| cluster(table));
                }
                "topics" => self.section("topic", at, value, &mut file.topics, topic),
                "groups" => self.section("group", at, value, &mut file.groups, group),
                "migrations" => self.section("migration", at, value, &mut file.migrations, migration),
                "unreadable" => {
                    self.section("znode", at, value, &mut file.unreadable, |path, table| {
                        unreadable(path, table)
                    });
                }
                other => self.fault(
                    at,
                    format!("unknown key {other}; expected clusters, topics, groups or migrations"),
                ),
            }
        }
    }

    /// `read` returns `None` only after it has recorded a fault.
    fn section<N: FromStr<Err: Display> + Ord, T>(
        &mut self,
        kind: &'static str,
        at: usize,
        section: &DeValue<'_>,
        entries: &mut BTreeMap<N, (Place, T)>,
        read: impl Fn(&N, &mut Table<'_>) -> Option<T>,
    ) {
        let expected = format!("expected one table for each {kind}, such as [{kind}s.NAME]");
        let Some(section) = section.as_table() else { return self.fault(at, expected) };
        for (key, value) in section {
            let at = key.span().start;
            match (key.get_ref().parse(), value.get_ref().as_table()) {
                _ if self.faults.len() >= MAX_FAULTS => return,
                (Err(error), _) => self.fault(at, error),
                (_, None) => self.fault(at, &expected),
                (Ok(name), _) if entries.contains_key(&name) => {
                    self.fault(
                        at,
                        format!("duplicate {kind}; in a file this large, its tables must be adjacent"),
                    );
                }
                (Ok(name), Some(table)) => {
                    let mut table = Table::new(kind, key.get_ref(), self.lines.at(at), table, &self.lines);
                    let entry = read(&name, &mut table);
                    let place = table.finish(&mut self.faults);
                    entries.extend(entry.map(|entry| (name, (place, entry))));
                }
            }
        }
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
    let different: BTreeSet<_> = topics.iter().cloned().collect();
    if listed.is_some_and(|it| it.is_empty()) || different.len() < topics.len() {
        table.fault("topics", "expected one or more different topics");
    }
    let mut topic_clusters = BTreeMap::new();
    for (name, cluster) in table.settings("topic_clusters") {
        match different.get(name.as_str()).zip(cluster.parse().ok()) {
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
        // The name of a plain group is encoded, and can then exceed the limit of a group's name.
        let is_valid = match name.strip_prefix("g-") {
            Some(group) => GroupName::new(group).is_ok(),
            None => name.chars().all(fits_a_node) && !name.starts_with('.'),
        };
        if !is_valid || data.len() > MAX_SIZE {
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
