//! Builds the settings of a Kafka client from a route and a subscription's options.

use std::sync::Arc;

use zms_core::{
    consumer::assignor::{ASSIGNOR_PROPERTY, Assignor},
    routing::route::GroupRoute,
};

use super::{
    Options,
    mode::Mode,
    overrides::{properties, usable},
};
use crate::engine::{ConsumerSpec, client_id};

/// Returns the client settings for a route, without the registry settings that librdkafka would refuse.
pub(crate) fn consumer_spec(
    route: &GroupRoute,
    options: &Options,
    mode: &Mode,
) -> Result<ConsumerSpec, String> {
    let mut properties = properties(&usable(route, &options.properties).0, &options.properties)?;
    if let (Mode::Member, Some(instance)) = (mode, &options.mode.instance) {
        properties.push(("group.instance.id".to_owned(), instance.clone()));
    }
    let mut spec = ConsumerSpec {
        cluster: Arc::clone(&route.cluster),
        client_id: options.client_id.clone(),
        group: mode.group(route).clone(),
        topic: route.topic.clone(),
        membership: mode.membership(),
        properties,
    };
    if options.is_one_of_several {
        spec.client_id = client_id::for_topic(&spec.client_id, &route.topic);
        // Members with the same instance id would fence each other.
        if let Some(instance) = property(&spec, "group.instance.id") {
            let instance = format!("{instance}.{}", route.topic);
            spec.properties.retain(|(name, _)| name != "group.instance.id");
            spec.properties.push(("group.instance.id".to_owned(), instance));
        }
    }
    Ok(spec)
}

/// Applies a negotiated assignor. Engines default to the cooperative one.
pub(crate) fn set_assignor(spec: &mut ConsumerSpec, assignor: Assignor) {
    if assignor.is_eager() {
        spec.properties.push((ASSIGNOR_PROPERTY.to_owned(), assignor.offer().to_owned()));
    }
}

/// Returns whether neither a setting nor the broker determines the assignor.
pub(crate) fn negotiates(spec: &ConsumerSpec) -> bool {
    property(spec, ASSIGNOR_PROPERTY).is_none()
        && !property(spec, "group.protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("consumer"))
}

pub(crate) fn is_static_member(spec: &ConsumerSpec) -> bool {
    property(spec, "group.instance.id").is_some()
}

/// Returns a property's effective value: the consumer's own, or else its cluster's.
pub(crate) fn property<'a>(spec: &'a ConsumerSpec, name: &str) -> Option<&'a str> {
    let own = spec.properties.iter().rfind(|(known, _)| known == name).map(|(_, value)| value);
    own.or_else(|| spec.cluster.properties.get(name)).map(String::as_str)
}
