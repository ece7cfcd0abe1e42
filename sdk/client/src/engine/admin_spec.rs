//! The settings of an admin client that acts for a producer or a consumer.

use zms_core::metadata::{
    ClusterSpec,
    property::{alias::canonical, is_security},
};

use crate::config::client_properties::OWN_PROPERTIES;

/// Adds a client's `own` security properties to `cluster`, so that an admin client logs in as it does.
pub(crate) fn admin_spec(cluster: &ClusterSpec, own: &[(String, String)]) -> ClusterSpec {
    let mut spec = cluster.clone();
    let mut names = Vec::new();
    for (name, value) in own.iter().filter(|(name, _)| is_security(name)) {
        spec.properties.retain(|known, _| canonical(known) != canonical(name));
        spec.properties.insert(name.clone(), value.clone());
        names.push(name.as_str());
    }
    if !names.is_empty() {
        spec.properties.insert(OWN_PROPERTIES.to_owned(), names.join(","));
    }
    spec
}
