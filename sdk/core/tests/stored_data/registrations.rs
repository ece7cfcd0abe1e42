//! Client registrations. They are encoded from their parsed fields, so equal bytes show that each was read.

use std::collections::HashSet;

use zms_core::migration::{
    failover::{ClientReport, ProducerReport, Sends, TrialResult},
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
            assert_eq!(registration.is_outdated(), release < "0.1.5");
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

#[test]
fn the_reports_for_controllers_round_trip() {
    let mut reports = HashSet::new();
    for (_, data) in crate::znodes("0.1.2").iter().filter(|(path, _)| path.contains("||")) {
        let registration = RegistrationData::parse(data.as_bytes()).unwrap();
        let report = ClientReport::parse(data.as_bytes());
        assert_eq!(report.engines, ["rocketmq"]);
        // A client adds its engines first, and the rest when it knows it.
        let engines = ClientReport { engines: report.engines.clone(), ..ClientReport::default() };
        let first = engines.added_to(registration.to_json().as_bytes()).unwrap();
        assert_eq!(&report.added_to(first.as_bytes()).unwrap(), data);
        reports.insert(report);
    }
    let sends: HashSet<_> = reports.iter().filter_map(|report| report.sends).collect();
    assert_eq!(sends, [Sends::Idle, Sends::Acknowledged].into());
    let member = reports.iter().find(|report| report.retry_topic.is_some()).unwrap();
    assert_eq!(member.retry_topic, "retry.compat-billing".parse().ok());
    assert_eq!(member.dead_letter_topic, "dlq.compat-billing".parse().ok());
}

#[test]
fn the_trial_of_a_standby_round_trips() {
    let mut registrations = crate::znodes("0.1.4");
    registrations.retain(|(path, _)| path.contains("||"));
    assert_eq!(registrations.len(), 2);
    for (_, data) in registrations {
        let report = ClientReport::parse(data.as_bytes());
        assert_eq!(report.standby, Some(("b".parse().unwrap(), TrialResult::Usable)));
        let registration = RegistrationData::parse(data.as_bytes()).unwrap();
        let written = report.added_to(registration.to_json().as_bytes()).unwrap();
        assert_eq!(written.parse::<serde_json::Value>().unwrap(), data.parse::<serde_json::Value>().unwrap());
    }
}
