//! Client registrations. They are encoded from their parsed fields, so equal bytes show that each was read.

use std::collections::HashSet;

use zms_core::migration::{
    failover::ProducerReport,
    registration::{RegistrationData, RegistrationName, parse_acked_ranges},
};

#[test]
fn registrations_with_every_acknowledgement_round_trip() {
    let mut acknowledged = HashSet::new();
    let mut reports = Vec::new();
    for release in crate::RELEASES {
        for (path, data) in crate::znodes(release).iter().filter(|(path, _)| path.contains("||")) {
            let node = path.rsplit('/').next().unwrap();
            let name = RegistrationName::parse(node);
            assert_eq!((name.instance.as_str(), name.version.as_str()), ("zmsctl", release));
            assert_eq!(name.to_string(), node);

            let registration = RegistrationData::parse(data.as_bytes()).unwrap();
            assert!(registration.takes_part());
            let mut written = registration.to_json_with(&parse_acked_ranges(data.as_bytes()));
            if let Some(report) = ProducerReport::parse(data.as_bytes()) {
                written = report.added_to(written.as_bytes()).unwrap();
                reports.push(report);
            }
            // The SDK adds the field `topic` for a group with several topics.
            let without_topic = data.split_once(r#","topic":"#).map(|(fields, _)| format!("{fields}}}"));
            assert_eq!(&written, without_topic.as_ref().unwrap_or(data));
            acknowledged.extend(registration.ack.map(|ack| ack.phase));
        }
    }
    assert_eq!(acknowledged.len(), 5);
    assert_eq!(reports, [ProducerReport { cluster: "a".parse().unwrap(), is_reachable: true }]);
}
