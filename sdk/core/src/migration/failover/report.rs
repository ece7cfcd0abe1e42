//! What producers report about their cluster, in the field `probe` of their registrations.

use crate::{
    metadata::{
        json_tree::{Value, object, parse_object},
        name::ClusterName,
    },
    migration::registration::MAX_DATA,
};

const FIELD: &str = "probe";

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
        let mut fields = parse_object(registration).ok()?;
        let report = object!({ "cluster": self.cluster.as_str(), "reachable": self.is_reachable });
        fields.insert(FIELD.to_owned(), report);
        Some(Value::Object(fields).to_string()).filter(|json| json.len() <= MAX_DATA)
    }

    /// Returns the report in a registration's data, if it has a valid one.
    pub fn parse(registration: &[u8]) -> Option<Self> {
        let fields = parse_object(Some(registration).filter(|data| data.len() <= MAX_DATA)?).ok()?;
        let report = fields.get(FIELD)?;
        Some(Self {
            cluster: ClusterName::new(report.get("cluster")?.as_str()?).ok()?,
            is_reachable: report.get("reachable")?.as_bool()?,
        })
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
    fn reports_about_other_clusters_are_not_counted() {
        let reports = [report("a", false), report("a", true), report("a", false), report("b", false)];
        let votes = Votes::count(&ClusterName::new("a").unwrap(), reports);
        assert_eq!(votes, Votes { reachable: 1, unreachable: 2 });
    }
}
