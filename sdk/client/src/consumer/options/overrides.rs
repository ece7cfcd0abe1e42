//! Validates a group's consumer settings from the registry and converts them to librdkafka properties.

use std::collections::BTreeMap;

use zms_core::{
    metadata::property::{
        Dropped, Scope, check, combination::check_fetch_size, drop_refused, parse_duration, screen, value,
    },
    routing::route::GroupRoute,
};

/// The duration settings of a group's entry, and the properties that they set.
const DURATIONS: [(&str, &str); 2] =
    [("maxPollInterval", "max.poll.interval.ms"), ("sessionTimeout", "session.timeout.ms")];

/// Checks the consumer settings of a group's registry entry, as far as they do not depend on its cluster. Ignores names
/// that the registry may not set, as consumers do.
///
/// # Errors
/// Describes the invalid setting and the accepted values.
pub fn check_overrides(group: &BTreeMap<String, String>) -> Result<(), String> {
    check_values(group)?;
    check_session(&properties(group, &[])?)
}

/// Like [`check_overrides`], but also checks the settings against the properties of the group's cluster.
///
/// # Errors
/// The setting that librdkafka would refuse, and what it expects.
pub fn check_overrides_on(
    group: &BTreeMap<String, String>,
    cluster: &BTreeMap<String, String>,
) -> Result<(), String> {
    check_combined(group, &screen(Scope::Cluster, cluster).0, &[])
}

/// Splits a group's settings into those that librdkafka accepts beside the cluster's and the subscription's own, and those
/// that it would refuse.
pub(crate) fn usable(
    route: &GroupRoute,
    own: &[(String, String)],
) -> (BTreeMap<String, String>, Vec<Dropped>) {
    let mut settings = route.consumer.clone();
    let refused = drop_refused(&mut settings, |group| check_combined(group, &route.cluster.properties, own));
    (settings, refused)
}

/// Describes the refused settings in one line, if there are any.
pub(crate) fn describe_refused(refused: &[Dropped]) -> Option<String> {
    let reasons: Vec<&str> = refused.iter().map(|it| it.reason.as_str()).collect();
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

fn check_combined(
    group: &BTreeMap<String, String>,
    cluster: &BTreeMap<String, String>,
    own: &[(String, String)],
) -> Result<(), String> {
    check_values(group)?;
    let properties = properties(group, own)?;
    check_session(&properties)?;
    let mut all = cluster.clone();
    all.extend(properties);
    check_fetch_size(&all)
}

fn check_values(group: &BTreeMap<String, String>) -> Result<(), String> {
    for (name, value) in properties(group, &[])? {
        if let Some(expected) = value::refused(&name, &value) {
            return Err(format!("{name}={value}: expected {expected}"));
        }
    }
    Ok(())
}

/// librdkafka rejects a session timeout above the poll interval. With `group.protocol=consumer` it also rejects any
/// session or assignor setting, because the broker controls those.
fn check_session(properties: &[(String, String)]) -> Result<(), String> {
    let set =
        |name: &str| properties.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.as_str());
    let millis = |name: &str, default: u64| set(name).map_or(Some(default), |value| value.parse().ok());
    if set("group.protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("consumer")) {
        let brokers = ["heartbeat.interval.ms", "partition.assignment.strategy", "session.timeout.ms"];
        return match brokers.into_iter().find(|name| set(name).is_some()) {
            None => Ok(()),
            Some(name) => {
                Err(format!("{name} cannot be set with group.protocol=consumer: the broker controls it"))
            }
        };
    }
    match (millis("session.timeout.ms", 45_000), millis("max.poll.interval.ms", 300_000)) {
        (Some(session), Some(poll)) if session > poll => Err(format!(
            "the session timeout must not exceed the poll interval: session.timeout.ms is {session} ms, \
             max.poll.interval.ms is {poll} ms"
        )),
        _ => Ok(()),
    }
}

/// Returns a client's properties: the group's permitted settings, followed by the subscription's own, which override
/// them.
///
/// A session timeout also sets the heartbeat interval to a third of it, as Kafka recommends. Otherwise a short session
/// could expire between librdkafka's default 3 s heartbeats.
pub(crate) fn properties(
    group: &BTreeMap<String, String>,
    own: &[(String, String)],
) -> Result<Vec<(String, String)>, String> {
    let mut properties = Vec::new();
    for (name, value) in group {
        if check(Scope::Consumer, name).is_err() {
            continue;
        }
        let Some((_, property)) = DURATIONS.iter().find(|(known, _)| known == name) else {
            properties.push((name.clone(), value.clone()));
            continue;
        };
        let duration = parse_duration(value)
            .ok_or_else(|| format!("{name}={value} in the group's node: expected a duration such as 30s"))?;
        properties.push(((*property).to_owned(), duration.as_millis().to_string()));
        if *property == "session.timeout.ms" && !group.contains_key("heartbeat.interval.ms") {
            properties
                .push(("heartbeat.interval.ms".to_owned(), (duration.as_millis() / 3).max(1).to_string()));
        }
    }
    properties.extend_from_slice(own);
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn shown(properties: &[(String, String)]) -> String {
        properties.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn durations_become_librdkafkas_milliseconds() {
        let group = map(&[("maxPollInterval", "2m"), ("sessionTimeout", "6s"), ("fetch.min.bytes", "7")]);
        assert_eq!(
            shown(&properties(&group, &[]).unwrap()),
            "fetch.min.bytes=7 max.poll.interval.ms=120000 session.timeout.ms=6000 heartbeat.interval.ms=2000"
        );
        assert!(
            properties(&map(&[("sessionTimeout", "soon")]), &[]).unwrap_err().contains("sessionTimeout=soon")
        );
    }

    #[test]
    fn settings_that_the_registry_may_not_set_are_ignored() {
        let group = map(&[
            ("plugin.library.paths", "evil.so"),
            ("fetch.min.bytes", "7"),
            ("auto.offset.reset", "error"),
        ]);
        assert_eq!(shown(&properties(&group, &[]).unwrap()), "fetch.min.bytes=7");
        assert_eq!(check_overrides(&group), Ok(()));
    }

    #[test]
    fn validation_agrees_with_librdkafka() {
        let cases = [
            ("sessionTimeout=6s", true),
            ("sessionTimeout=2h", false),
            ("sessionTimeout=0s", false),
            ("maxPollInterval=46s", true),
            ("maxPollInterval=30s", false),
            ("maxPollInterval=30s sessionTimeout=30s", true),
            ("group.protocol=consumer", true),
            ("group.protocol=consumer maxPollInterval=30s", true),
            ("group.protocol=consumer sessionTimeout=6s", false),
            ("group.protocol=consumer heartbeat.interval.ms=1000", false),
            ("group.protocol=consumer partition.assignment.strategy=range", false),
            ("group.protocol=new", false),
            ("fetch.min.bytes=0", false),
            ("fetch.max.bytes=much", false),
            ("partition.assignment.strategy=range,roundrobin", true),
            ("partition.assignment.strategy=sticky", false),
            ("isolation.level=READ_COMMITTED", true),
            ("check.crcs=perhaps", false),
        ];
        for (settings, works) in cases {
            let group: BTreeMap<String, String> = settings
                .split(' ')
                .filter_map(|setting| setting.split_once('='))
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect();
            assert_eq!(check_overrides(&group).is_ok(), works, "{settings}");
            let mut config = rdkafka::ClientConfig::new();
            config.set("group.id", "g").set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
            config.extend(properties(&group, &[]).unwrap());
            let created = config.create::<rdkafka::consumer::BaseConsumer>();
            assert_eq!(created.is_ok(), works, "{settings}: {:?}", created.err());
        }
    }

    #[test]
    fn the_subscriptions_properties_override_the_groups() {
        let own = [("fetch.min.bytes".to_owned(), "1".to_owned())];
        let both = properties(&map(&[("fetch.min.bytes", "7")]), &own).unwrap();
        assert_eq!(shown(&both), "fetch.min.bytes=7 fetch.min.bytes=1");
    }
}
