//! The file that `export` writes and `apply` reads.

pub(crate) mod fields;
mod parse;
mod parts;
mod table;
pub(crate) mod write;

use std::collections::BTreeMap;

use zms_core::metadata::PoolSettings;
use zms_sdk_client::{ClusterName, GroupName, TopicName, consumer::ConsumeFrom, engine::NewTopic};
use zms_sdk_operator::admin::{BrokerKind, Format, GrayRelease, StatisticsLogger};

pub(crate) use self::table::{Fault, Place};
use crate::ops::{problem::Problem, registry::migration_nodes::MigrationNodes};

/// The version of the file's layout.
pub(crate) const SCHEMA: i32 = 1;

type Settings = BTreeMap<String, String>;

#[derive(Default)]
pub(crate) struct RegistryFile {
    pub(crate) clusters: BTreeMap<ClusterName, (Place, ClusterTable)>,
    pub(crate) topics: BTreeMap<TopicName, (Place, TopicTable)>,
    pub(crate) groups: BTreeMap<GroupName, (Place, GroupTable)>,
    pub(crate) migrations: BTreeMap<TopicName, (Place, MigrationNodes)>,
    /// The znodes that the export could not parse, by path.
    pub(crate) unreadable: BTreeMap<String, (Place, ())>,
}

/// The keys of every kind of entry. `None` keeps what the registry has.
pub(crate) struct Encoding {
    pub(crate) format: Option<Format>,
    /// The unknown fields.
    pub(crate) extra: Option<String>,
}

pub(crate) struct ClusterTable {
    pub(crate) bootstrap: String,
    pub(crate) broker: BrokerKind,
    pub(crate) cluster_id: Option<String>,
    pub(crate) server_ips: Option<String>,
    pub(crate) pool: PoolSettings,
    pub(crate) properties: Settings,
    /// The properties that the export has left out, and `extra` if it has left that out.
    pub(crate) omitted_secrets: Vec<String>,
    pub(crate) encoding: Encoding,
}

/// The choices that a topic's table leaves to a pool, and their outcome.
#[derive(Default)]
pub(crate) struct Placement {
    pub(crate) pool: Option<String>,
    pub(crate) needs_standby: bool,
    /// The verdict on each cluster.
    pub(crate) reasons: Vec<String>,
    pub(crate) problem: Option<Problem>,
}

impl Placement {
    pub(crate) fn is_requested(&self) -> bool {
        self.pool.is_some() || self.needs_standby
    }
}

pub(crate) struct TopicTable {
    /// `None` until it is chosen from the pool.
    pub(crate) cluster: Option<ClusterName>,
    pub(crate) placement: Placement,
    pub(crate) standby: Option<ClusterName>,
    pub(crate) gate: Option<GrayRelease>,
    pub(crate) statistics: StatisticsLogger,
    pub(crate) producer: Settings,
    /// The topic to create in Kafka.
    pub(crate) request: Option<NewTopic>,
    pub(crate) encoding: Encoding,
}

pub(crate) struct GroupTable {
    /// Never empty.
    pub(crate) topics: Vec<TopicName>,
    pub(crate) cluster: Option<ClusterName>,
    /// The topics that the group reads from another cluster than `cluster`.
    pub(crate) topic_clusters: BTreeMap<TopicName, ClusterName>,
    pub(crate) gate: Option<GrayRelease>,
    pub(crate) consume_from: ConsumeFrom,
    pub(crate) broadcast: bool,
    pub(crate) suspend: bool,
    pub(crate) retry_topic: Option<TopicName>,
    pub(crate) dead_letter_topic: Option<TopicName>,
    pub(crate) consumer: Settings,
    pub(crate) encoding: Encoding,
}
