//! Applies the producer settings of a topic's registry entry.

use std::collections::BTreeMap;

use zms_core::{
    metadata::property::{drop_refused, value},
    routing::route::TopicRoute,
};

use super::{
    client_config::{EffectiveConfig, RequestedConfig},
    error::{ProducerConfigError, invalid},
};
use crate::producer::pipeline::topic::Topic;

impl Topic {
    /// The client settings for a route, without the topic's settings that cannot work.
    ///
    /// An edit that brings such a setting to a running producer is an error instead, so that the producer keeps its client:
    /// falling back to the default partitioner, for example, would reorder keys.
    pub(crate) fn settings(&self, route: &TopicRoute) -> Result<EffectiveConfig, ProducerConfigError> {
        let all = self.settings_with(route, &route.producer, |name| {
            tracing::warn!(topic = %self.name, name, "the registry has a producer setting that is not known; passed over");
        });
        let is_edit = self.active.load().as_ref().is_some_and(|active| {
            active.route.cluster.same_client(&route.cluster) && active.route.producer != route.producer
        });
        if all.is_ok() || is_edit {
            return all;
        }
        let mut overrides = route.producer.clone();
        let refused = drop_refused(&mut overrides, |some| self.settings_with(route, some, |_| ()).map(drop));
        let settings = self.settings_with(route, &overrides, |_| ())?;
        for dropped in refused {
            tracing::warn!(topic = %self.name, %dropped, "the registry has a producer setting that is not used");
        }
        Ok(settings)
    }

    fn settings_with(
        &self,
        route: &TopicRoute,
        overrides: &BTreeMap<String, String>,
        unknown: impl FnMut(&str),
    ) -> Result<EffectiveConfig, ProducerConfigError> {
        for (name, value) in &RequestedConfig::default().with_overrides(overrides, unknown)?.properties {
            if let Some(expected) = value::refused(name, value) {
                return Err(invalid(name, value, expected));
            }
            if let Some(feature) = self.core.clients.engine.missing_feature(name, value) {
                return Err(ProducerConfigError::Unknown {
                    reason: format!("{name}={value} needs the cargo feature `{feature}`"),
                });
            }
        }
        let wish = self.core.config.options.wish.with_overrides(overrides, |_| ())?;
        wish.settle(&route.cluster.properties, self.core.pool.largest())
    }
}
