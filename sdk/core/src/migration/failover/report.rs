//! What clients add to their registrations for failover controllers and operators.

use crate::{
    consumer::member_health::MemberHealth,
    metadata::{
        json_tree::{Value, object, parse_object},
        name::{ClusterName, TopicName},
    },
    migration::{registration::MAX_DATA, restore::KeptRoute},
};

const FIELD: &str = "probe";
const SENDS: &str = "sends";
const DEAD_LETTER_TOPIC: &str = "deadLetterTopic";
const RETRY_TOPIC: &str = "retryTopic";
const STANDBY: &str = "standby";
const ENGINES: &str = "engines";
const HEALTH: &str = "health";
const KEPT_ROUTE: &str = "keptRoute";

/// Whether a producer can reach the cluster that it sends to. Only producers of topics with a standby report it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ProducerReport {
    /// The cluster.
    pub cluster: ClusterName,
    /// The cluster has recently acknowledged a send or responded to a metadata request.
    pub is_reachable: bool,
}

impl ProducerReport {
    /// Returns a registration's data with this report, or `None` if the result would be too large to be read.
    pub fn added_to(&self, registration: &[u8]) -> Option<String> {
        ClientReport { probe: Some(self.clone()), ..ClientReport::default() }.added_to(registration)
    }

    /// Returns the report in a registration's data, if it has a valid one.
    pub fn parse(registration: &[u8]) -> Option<Self> {
        ClientReport::parse(registration).probe
    }
}

/// What has recently become of a producer's sends to one topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Sends {
    /// There are too few to tell.
    Idle,
    /// Acknowledgements arrive steadily.
    Acknowledged,
    /// Sends wait or fail, and none is acknowledged.
    Unacknowledged,
}

impl Sends {
    fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Acknowledged => "acknowledged",
            Self::Unacknowledged => "unacknowledged",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Idle, Self::Acknowledged, Self::Unacknowledged].into_iter().find(|it| it.as_str() == text)
    }
}

/// The result of a client's trial of its topic's standby. Anyone may read a registration, so the error itself
/// is only in the client's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TrialResult {
    /// Every request has succeeded.
    Usable,
    /// A broker has not responded.
    Unreachable,
    /// The brokers have rejected the client's credentials, or it lacks a right.
    Denied,
    /// Anything else has failed.
    Failed,
}

impl TrialResult {
    fn as_str(self) -> &'static str {
        match self {
            Self::Usable => "usable",
            Self::Unreachable => "unreachable",
            Self::Denied => "denied",
            Self::Failed => "failed",
        }
    }

    fn parse(text: &str) -> Self {
        let known = [Self::Usable, Self::Unreachable, Self::Denied];
        known.into_iter().find(|it| it.as_str() == text).unwrap_or(Self::Failed)
    }
}

/// The fields of a registration that a migration does not wait for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ClientReport {
    /// Whether a producer can reach its cluster.
    pub probe: Option<ProducerReport>,
    /// The producer's sends to that cluster.
    pub sends: Option<Sends>,
    /// The topic to which a member sends its dead letters.
    pub dead_letter_topic: Option<TopicName>,
    /// The topic in which a member stores its retries.
    pub retry_topic: Option<TopicName>,
    /// The kinds of broker other than Kafka that the client has an engine for.
    pub engines: Vec<String>,
    /// The standby that the client has tried last, and the result.
    pub standby: Option<(ClusterName, TrialResult)>,
    /// A member's health.
    pub health: Option<MemberHealth>,
    /// The route that the client uses instead of the registry's.
    pub kept_route: Option<Box<KeptRoute>>,
}

impl ClientReport {
    /// Returns a registration's data with this report, or `None` if the result would be too large to be read.
    pub fn added_to(&self, registration: &[u8]) -> Option<String> {
        let mut fields = parse_object(registration).ok()?;
        if let Some(ProducerReport { cluster, is_reachable }) = &self.probe {
            fields.insert(
                FIELD.to_owned(),
                object!({ "cluster": cluster.as_str(), "reachable": *is_reachable }),
            );
        }
        if let Some(sends) = self.sends {
            fields.insert(SENDS.to_owned(), sends.as_str().into());
        }
        for (field, topic) in [(DEAD_LETTER_TOPIC, &self.dead_letter_topic), (RETRY_TOPIC, &self.retry_topic)]
        {
            if let Some(topic) = topic {
                fields.insert(field.to_owned(), topic.as_str().into());
            }
        }
        if let Some((cluster, result)) = &self.standby {
            fields.insert(
                STANDBY.to_owned(),
                object!({ "cluster": cluster.as_str(), "result": result.as_str() }),
            );
        }
        if !self.engines.is_empty() {
            fields.insert(ENGINES.to_owned(), self.engines.join(",").as_str().into());
        }
        if let Some(health) = &self.health {
            fields.insert(HEALTH.to_owned(), health.to_value());
        }
        if let Some(route) = &self.kept_route {
            fields.insert(KEPT_ROUTE.to_owned(), route.to_value());
        }
        Some(Value::Object(fields).to_string()).filter(|json| json.len() <= MAX_DATA)
    }

    /// Reads the valid fields of a registration's data.
    pub fn parse(registration: &[u8]) -> Self {
        let Some(Ok(fields)) = (registration.len() <= MAX_DATA).then(|| parse_object(registration)) else {
            return Self::default();
        };
        let text = |field| fields.get(field)?.as_str();
        let probe = |report: &Value| {
            let cluster = ClusterName::new(report.get("cluster")?.as_str()?).ok()?;
            Some(ProducerReport { cluster, is_reachable: report.get("reachable")?.as_bool()? })
        };
        let trial = |report: &Value| {
            let cluster = ClusterName::new(report.get("cluster")?.as_str()?).ok()?;
            Some((cluster, TrialResult::parse(report.get("result")?.as_str()?)))
        };
        Self {
            health: fields.get(HEALTH).and_then(MemberHealth::from_value),
            kept_route: fields.get(KEPT_ROUTE).and_then(KeptRoute::read).map(Box::new),
            standby: fields.get(STANDBY).and_then(trial),
            probe: fields.get(FIELD).and_then(probe),
            sends: text(SENDS).and_then(Sends::parse),
            retry_topic: text(RETRY_TOPIC).and_then(|name| TopicName::new(name).ok()),
            dead_letter_topic: text(DEAD_LETTER_TOPIC).and_then(|topic| TopicName::new(topic).ok()),
            engines: text(ENGINES).into_iter().flat_map(|it| it.split(',')).map(str::to_owned).collect(),
        }
    }

    pub(super) fn about(&self, cluster: &ClusterName) -> Option<&ProducerReport> {
        self.probe.as_ref().filter(|probe| probe.cluster == *cluster)
    }
}

/// The reports of a topic's producers about one cluster. Producers without such a report are not counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Votes {
    /// The number of producers that can reach the cluster.
    pub reachable: usize,
    /// The number of producers that cannot.
    pub unreachable: usize,
}

impl Votes {
    /// Counts the reports about `cluster`.
    pub fn count(cluster: &ClusterName, reports: impl IntoIterator<Item = ProducerReport>) -> Self {
        let mut votes = Self::default();
        for report in reports.into_iter().filter(|report| report.cluster == *cluster) {
            *(if report.is_reachable { &mut votes.reachable } else { &mut votes.unreachable }) += 1;
        }
        votes
    }

    /// Counts the reports about `cluster`. If it `responds` to the controller, a producer counts by its sends,
    /// and one that sends nothing does not count.
    pub fn on_outage(cluster: &ClusterName, responds: bool, reports: &[ClientReport]) -> Self {
        let vote = |report: &ClientReport| {
            let probe = report.about(cluster)?.clone();
            match report.sends {
                _ if !responds || !probe.is_reachable => Some(probe),
                Some(Sends::Acknowledged) => Some(probe),
                Some(Sends::Unacknowledged) => Some(ProducerReport { is_reachable: false, ..probe }),
                Some(Sends::Idle) | None => None,
            }
        };
        Self::count(cluster, reports.iter().filter_map(vote))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migration::registration::{RegistrationData, Role};

    fn report(cluster: &str, is_reachable: bool) -> ProducerReport {
        ProducerReport { cluster: ClusterName::new(cluster).unwrap(), is_reachable }
    }

    #[test]
    fn a_report_leaves_the_registration_readable() {
        let data = RegistrationData { proto: 1, ..RegistrationData::new(Role::Producer) };
        let json = report("a\"b", false).added_to(data.to_json().as_bytes()).unwrap();
        assert_eq!(ProducerReport::parse(json.as_bytes()), Some(report("a\"b", false)));
        assert_eq!(RegistrationData::parse(json.as_bytes()), Some(data));

        let full = format!(r#"{{"x":"{}"}}"#, "y".repeat(MAX_DATA - 10));
        assert_eq!(report("a", true).added_to(full.as_bytes()), None);
        for invalid in ["", "{}", r#"{"probe":1}"#, r#"{"probe":{"cluster":"a","reachable":"no"}}"#] {
            assert_eq!(ProducerReport::parse(invalid.as_bytes()), None);
        }
    }

    #[test]
    fn sends_count_only_while_the_cluster_responds() {
        let all = [None, Some(Sends::Idle), Some(Sends::Acknowledged), Some(Sends::Unacknowledged)];
        let reports = all.map(|sends| ClientReport {
            health: None,
            probe: Some(report("a", true)),
            sends,
            dead_letter_topic: TopicName::new("dlq.billing").ok(),
            retry_topic: TopicName::new("retry.billing").ok(),
            engines: vec!["rocketmq".to_owned(), "other".to_owned()],
            standby: Some((ClusterName::new("b").unwrap(), TrialResult::Denied)),
            kept_route: None,
        });
        for report in &reports {
            assert_eq!(ClientReport::parse(report.added_to(b"{}").unwrap().as_bytes()), *report);
        }
        let votes = |responds| Votes::on_outage(&ClusterName::new("a").unwrap(), responds, &reports);
        assert_eq!(votes(false), Votes { reachable: 4, unreachable: 0 });
        assert_eq!(votes(true), Votes { reachable: 1, unreachable: 1 });
    }

    #[test]
    fn reports_about_other_clusters_are_not_counted() {
        let reports = [report("a", false), report("a", true), report("a", false), report("b", false)];
        let votes = Votes::count(&ClusterName::new("a").unwrap(), reports);
        assert_eq!(votes, Votes { reachable: 1, unreachable: 2 });
    }
}
