//! Looks up a topic's route, and keeps its layout current in the registry and on the name servers.

use std::{sync::Arc, time::Duration};

use futures_util::future::{try_join, try_join_all};
use tokio::time::Instant;
use tracing::warn;
use zms_core::{text::escaped, zmsctl};

use super::{
    broker::{Broker, QueueCounts},
    cluster::Cluster,
    connection::Connection,
    error::failure,
    layout::{Layout, MAX_QUEUES, Queue},
    layout_store::MAX_AGE,
    name_server::{ListedBroker, Listing, list_topic},
    names,
    route::Route,
};
use crate::engine::{EngineError, FailureKind};

impl Cluster {
    /// Looks up a topic by its name on the brokers. Returns `None` if it does not exist.
    pub(super) async fn route(&self, topic: &str) -> Result<Option<Route>, EngineError> {
        let read_at = Instant::now();
        let look_up = |server: Arc<Connection>| async move {
            try_join(list_topic(&server, topic), Layout::read(&server, topic)).await
        };
        let (listings, copies): (Vec<_>, Vec<_>) = self.on_name_servers(look_up).await?.into_iter().unzip();
        let mut listed = self.merge(listings);
        self.add_restrictions(&mut listed).await?;
        self.remember(listed.values().map(|broker| &broker.replicas));
        let layout = self.current_layout(topic, &listed, &copies).await?;
        let route = Route::new(listed, layout, read_at);
        if route.queues.is_empty() && route.listed.is_empty() {
            // Without a broker, the name servers cannot tell.
            return if self.live_brokers().await?.is_empty() { Err(self.no_broker()) } else { Ok(None) };
        }
        Ok(Some(route))
    }

    pub(super) async fn existing_route(&self, topic: &str) -> Result<Route, EngineError> {
        self.route(topic).await?.ok_or_else(|| self.no_topic(topic))
    }

    pub(super) fn no_topic(&self, topic: &str) -> EngineError {
        let reason = format!("topic {} does not exist on cluster {}", names::decode(topic), self.name);
        failure(FailureKind::UnknownTopic, reason)
    }

    /// Returns the readable queues of a topic that has no layout, in the Java client's order.
    pub(super) async fn live_queues(&self, topic: &str) -> Result<Vec<Queue>, EngineError> {
        let listed = self.merge(self.listings(topic).await?);
        let of = |(broker, ListedBroker { counts, .. }): (String, ListedBroker)| {
            (0..counts.readable()).map(move |id| Queue { broker: broker.clone(), id })
        };
        Ok(listed.into_iter().flat_map(of).take(MAX_QUEUES as usize).collect())
    }

    /// Connects to every master of a topic. Fails if one is down.
    pub(super) async fn brokers_of(&self, route: &Route) -> Result<Vec<Broker>, EngineError> {
        if let Some(Queue { broker, .. }) = route.queues.iter().find(|queue| !route.has_master(&queue.broker))
        {
            let EngineError { kind, reason } = self.broker_is_down(broker);
            let command = zmsctl!("cluster forget-broker {} {}", self.name, broker).to_string();
            return Err(failure(kind, format!("{reason}; if it was removed for good, run `{command}`")));
        }
        try_join_all(route.masters().map(|name| self.broker(name))).await
    }

    /// Changes a topic's layout. Unlike a lookup, this fails unless the registry stores the result.
    pub(super) async fn change_layout(
        &self,
        topic: &str,
        change: impl Fn(&mut Layout),
    ) -> Result<(), EngineError> {
        let copies = self.on_name_servers(|server| async move { Layout::read(&server, topic).await }).await?;
        loop {
            let stored = self.layouts.read(topic, Duration::ZERO).await?;
            let mut layout = stored.updated_by(&copies);
            change(&mut layout);
            layout.revision = last_revision(&stored.layout, &copies).saturating_add(1);
            if self.layouts.write(topic, &stored, &layout).await? {
                return self.copy_layout(topic, &layout).await;
            }
        }
    }

    /// Returns the layout that includes `listed`, and stores it wherever it is missing.
    async fn current_layout(
        &self,
        topic: &str,
        listed: &Listing,
        copies: &[Layout],
    ) -> Result<Layout, EngineError> {
        let mut max_age = MAX_AGE;
        loop {
            let stored = self.layouts.read(topic, max_age).await?;
            let mut layout = stored.updated_by(copies);
            self.reconcile(topic, listed, &mut layout).await;
            let is_copied = copies.iter().all(|copy| copy.agrees_with(&layout));
            let is_unsaved = layout != Layout::default() && self.layouts.is_unsaved(&stored);
            if is_copied && layout == stored.layout && !is_unsaved {
                return Ok(layout);
            }
            // Another client may have stored the change already.
            if !std::mem::take(&mut max_age).is_zero() {
                continue;
            }
            layout.revision = last_revision(&stored.layout, copies).saturating_add(u64::from(!is_copied));
            match self.layouts.write(topic, &stored, &layout).await {
                Ok(false) => continue,
                Err(error) if self.layouts.is_first_failure() => {
                    warn!(cluster = %self.name, topic, error = %escaped(&error),
                        "only the name servers have the topic's layout");
                }
                Ok(true) | Err(_) => {}
            }
            if !is_copied {
                self.copy_layout(topic, &layout).await?;
            }
            return Ok(layout);
        }
    }

    /// Adds the new queues to `layout`, and removes those whose master confirms that they are gone.
    async fn reconcile(&self, topic: &str, listed: &Listing, layout: &mut Layout) {
        let known = layout.counts();
        if known.keys().any(|broker| !listed.contains_key(broker)) {
            let up = self.listed_brokers().await.unwrap_or_default();
            let unlisted = up.values().filter(|it| !listed.contains_key(&it.broker_name));
            for broker in unlisted.filter(|it| known.contains_key(&it.broker_name) && it.master().is_some()) {
                self.remember([broker]);
                if self.confirms(topic, &broker.broker_name, None, layout).await {
                    layout.resize(&broker.broker_name, 0);
                }
            }
        }
        for (name, broker) in listed {
            let counts = broker.counts;
            let has_master = broker.replicas.master().is_some();
            let is_below = |count, known: Option<&i32>| known.is_some_and(|known| count < *known);
            let is_shrunk = is_below(counts.total(), known.get(name))
                || is_below(counts.write_queues(), layout.keyed.get(name));
            if !counts.is_sealed()
                && (!is_shrunk || has_master && self.confirms(topic, name, Some(counts), layout).await)
            {
                layout.masters.extend(broker.replicas.master().map(|master| (name.clone(), master.clone())));
                layout.resize(name, counts.total());
                update_keyed(layout, name, broker);
            }
            // Release 0.1.5 takes an acting master for a master here, and would change any other value back.
            if broker.appears_with_master() || !layout.writable.contains_key(name) {
                layout.writable.insert(name.clone(), counts.writable());
            }
        }
        layout.complete_plan();
    }

    /// Returns whether a master confirms that it has only the `listed` queues, or lacks the topic. A name server
    /// may be behind, and so may a slave that was promoted before it had copied a change of the topic.
    async fn confirms(&self, topic: &str, name: &str, listed: Option<QueueCounts>, layout: &Layout) -> bool {
        let ask = async {
            let broker = self.broker(name).await?;
            let own = broker.topics().await?.get(topic).map(|config| config.counts(&broker)).transpose()?;
            if !own.zip(listed).map_or(own == listed, |(own, listed)| own.has_same_queues(listed)) {
                return Ok(false);
            }
            if layout.masters.get(name).is_none_or(|master| *master == broker.connection.address) {
                return Ok(true);
            }
            let removed = own.map_or(0, QueueCounts::total)..layout.counts().get(name).copied().unwrap_or(0);
            let logs = try_join_all(removed.map(|queue| broker.log_range(topic, queue))).await?;
            Ok::<_, EngineError>(logs.iter().all(|log| log.low == log.high))
        };
        ask.await.unwrap_or(false)
    }

    async fn copy_layout(&self, topic: &str, layout: &Layout) -> Result<(), EngineError> {
        self.on_name_servers(|server| async move { layout.write(&server, topic).await }).await.map(drop)
    }
}

/// A change of the write permission moves no key. A broker has none only if the topic has been read-only on
/// it since a client first saw it, or if it has no write queue.
fn update_keyed(layout: &mut Layout, name: &str, broker: &ListedBroker) {
    let queues = broker.counts.write_queues();
    let keyed = match layout.keyed.get(name) {
        _ if broker.counts.writable() > 0 => queues,
        Some(keyed) => queues.min(*keyed),
        None if broker.restriction.is_some() => queues,
        None => layout.writable.get(name).map_or(0, |writable| queues.min(*writable)),
    };
    layout.set_keyed(name, keyed);
}

fn last_revision(stored: &Layout, copies: &[Layout]) -> u64 {
    copies.iter().map(|copy| copy.revision).fold(stored.revision, u64::max)
}
