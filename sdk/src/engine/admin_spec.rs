//! The settings of an admin client that acts for a producer or a consumer.

use zms_core::metadata::{
    ClusterSpec,
    property::{alias::canonical, is_security},
};

/// Adds a client's `own` security properties to `cluster`, so that an admin client logs in as it does.
pub(crate) fn admin_spec(cluster: &ClusterSpec, own: &[(String, String)]) -> ClusterSpec {
    let mut spec = cluster.clone();
    for (name, value) in own.iter().filter(|(name, _)| is_security(name)) {
        spec.properties.retain(|known, _| canonical(known) != canonical(name));
        spec.properties.insert(name.clone(), value.clone());
    }
    spec
}
