//! Notices that the registry has gone back in time, and keeps a route that it would make wrong.
//!
//! [`zms_core::migration::restore`] has the rules. This module reads the facts for them.

use zms_core::{
    metadata::{ClusterMeta, GroupMeta, path},
    migration::restore::{KeptRoute, RouteView, is_older, may_follow},
    routing::route::Source,
    text::escaped,
};

use super::{
    adoption::{Adoption, version_of},
    entry::Entry,
    fault::{Rejection, RouteFault},
    migration_writer::update_registration,
    peers::group_entry,
    provenance::Provenance,
    read::{ReadOutcome, ReadResult},
    route::{Resolution, Route},
    router::Router,
    target::RouteTarget,
};
use crate::registry::port::{Node, RegistryError};

const NO_ENTRY: &str = "the registry has no entry for it";

/// A client's reaction to the result of a read.
pub(super) enum Verdict {
    /// It treats the result as usual.
    Follow(Provenance),
    /// It keeps its own route.
    Keep,
    /// It may follow, but its entry was created again, so it must register and read once more.
    RegisterAgain,
}

/// A read, and the route that the client knew before it.
struct Comparison<'a> {
    router: &'a Router,
    adoption: &'a Adoption,
    known: &'a Resolution,
    read: &'a ReadResult,
    /// The identity of the registry that was read.
    identity: Option<&'a String>,
}

impl Router {
    /// Compares a read with the route in use, or else with the one in the snapshot. If the client must keep
    /// that route, this adopts it and publishes it.
    pub(super) async fn check_for_restore(
        &self,
        entry: &Entry,
        read: &ReadResult,
        connection: u64,
    ) -> Result<Verdict, RegistryError> {
        let mut adoption = entry.adoption.lock().await;
        let saved =
            if adoption.is_empty() { self.saved(&entry.target).await.map(Adoption::of) } else { None };
        let basis = saved.as_ref().unwrap_or(&adoption);
        let provenance = self.provenance(&entry.target, basis, read, connection).await?;
        let Some(comparison) = Comparison::new(self, basis, read, &provenance) else {
            return Ok(Verdict::Follow(provenance));
        };
        let known = comparison.known.clone();
        if basis.is_lagging_read(&read.nodes, connection) || !comparison.has_gone_back().await? {
            let has_lost_entry = is_missing(read) && !adoption.is_empty();
            drop(adoption);
            // If an operator has removed the entry on purpose, they should learn of its client too.
            if has_lost_entry {
                self.publish(entry, &known, NO_ENTRY).await?;
            }
            return Ok(Verdict::Follow(provenance));
        }
        let Some(disagreement) = comparison.disagreement().await? else {
            tracing::info!(entry = %entry.target, "the registry has gone back in time; following it again");
            let has_lost_registration = adoption.was_recreated(&read.nodes, &entry.target.path());
            adoption.forget_versions();
            self.snapshot.prefer_adopted_nodes();
            if has_lost_registration {
                entry.registration.lock().await.parent_was_deleted();
                return Ok(Verdict::RegisterAgain);
            }
            return Ok(Verdict::Follow(provenance));
        };
        if adoption.is_empty() && !self.adopt_saved(entry, &mut adoption, &known).await {
            return Ok(Verdict::Keep);
        }
        adoption.has_seen_restore = true;
        self.counters.lock().stale_reads += 1;
        let fault = RouteFault::Restored {
            cluster: known.route.cluster().to_string(),
            disagreement: disagreement.clone(),
        };
        self.record_rejection(entry, &mut adoption, Rejection { fault, changed: None });
        drop(adoption);
        self.publish(entry, &known, &disagreement).await?;
        Ok(Verdict::Keep)
    }

    /// Returns the provenance of `read`, or `None` if the snapshot has a route for `target` that is later.
    pub(super) async fn check_against_snapshot(
        &self,
        target: &RouteTarget,
        read: &ReadResult,
        connection: u64,
    ) -> Result<Option<Provenance>, RegistryError> {
        let saved = self.saved(target).await.map_or_default(Adoption::of);
        let provenance = self.provenance(target, &saved, read, connection).await?;
        let has_gone_back = match Comparison::new(self, &saved, read, &provenance) {
            Some(comparison) => comparison.has_gone_back().await?,
            None => false,
        };
        Ok((!has_gone_back).then_some(provenance))
    }

    async fn provenance(
        &self,
        target: &RouteTarget,
        adoption: &Adoption,
        read: &ReadResult,
        connection: u64,
    ) -> Result<Provenance, RegistryError> {
        // An operator can delete and rebuild all nodes without breaking a connection.
        let path = target.path();
        let is_doubtful = adoption.was_recreated(&read.nodes, &path)
            || (adoption.version_of(&path).is_none()
                && self.identity.lock().await.as_ref().is_some_and(|it| it.1.is_none()));
        let last_event_ms = match &read.outcome {
            ReadOutcome::Route(route) => route.record().last_event_ms(),
            _ => 0,
        };
        let registry = self.registry_identity(connection, is_doubtful).await?;
        Ok(Provenance { registry, last_event_ms, connection: Some(connection) })
    }

    /// Adds the route to the client's registration, which moves to [`path::UNLISTED`] if it has no parent.
    async fn publish(
        &self,
        entry: &Entry,
        known: &Resolution,
        disagreement: &str,
    ) -> Result<(), RegistryError> {
        let Resolution { route, nodes, .. } = known;
        let group = match route {
            Route::Group(route) => Some(route.group.clone()),
            Route::Topic(_) => None,
        };
        let nodes = nodes.iter().filter_map(|(path, node)| Some((&**path, &*node.as_ref()?.data)));
        let kept = KeptRoute::new(
            (route.topic().clone(), group),
            route.cluster().clone(),
            disagreement.to_owned(),
            nodes,
        );
        entry.report.lock().get_or_insert_default().kept_route = Some(Box::new(kept));
        update_registration(self, entry).await?;
        let mut registration = entry.registration.lock().await;
        if !registration.lacks_parent() {
            return Ok(());
        }
        // The first client of an empty ensemble would own its nodes, so it waits for an operator's cluster.
        self.update_watches(entry, |watches| watches.add(entry.id, path::CLUSTERS));
        let _permit = self.calls.acquire().await;
        let registered = async {
            match self.registry.watch(path::CLUSTERS).await? {
                Some(_) => registration.register_unlisted(&*self.registry, entry.id).await,
                None => Ok(()),
            }
        };
        match registered.await {
            Err(error @ (RegistryError::Denied { .. } | RegistryError::Invalid { .. })) => {
                tracing::warn!(entry = %entry.target, error = %escaped(&error),
                    "cannot publish the route that this client keeps");
                Ok(())
            }
            result => result,
        }
    }

    /// Removes the kept route from the registration of a client that follows the registry again.
    pub(super) async fn withdraw_kept_route(&self, entry: &Entry) -> Result<(), RegistryError> {
        let was_published = entry.report.lock().as_mut().is_some_and(|it| it.kept_route.take().is_some());
        if was_published { update_registration(self, entry).await } else { Ok(()) }
    }
}

impl<'a> Comparison<'a> {
    /// Returns `None` if the client knows no route.
    fn new(
        router: &'a Router,
        adoption: &'a Adoption,
        read: &'a ReadResult,
        provenance: &'a Provenance,
    ) -> Option<Self> {
        let (known, identity) = (adoption.resolution()?, provenance.registry.as_ref());
        Some(Self { router, adoption, known, read, identity })
    }

    fn is_rebuilt(&self) -> bool {
        self.known.provenance.registry.as_ref().is_some_and(|known| Some(known) != self.identity)
    }

    async fn has_gone_back(&self) -> Result<bool, RegistryError> {
        if self.adoption.has_seen_restore || self.is_rebuilt() {
            return Ok(true);
        }
        for (path, node) in &self.read.nodes {
            if self.has_lost_writes(path, node.as_ref()).await? {
                return Ok(true);
            }
        }
        // The snapshot of an earlier version has no identity to compare.
        if is_missing(self.read) && self.known.route.source() != Source::Registry {
            return match self.router.registry.children(path::CLUSTERS).await {
                Err(RegistryError::Denied { .. }) => Ok(false),
                clusters => Ok(clusters?.is_none_or(|clusters| clusters.is_empty())),
            };
        }
        Ok(false)
    }

    async fn has_lost_writes(&self, path: &str, node: Option<&Node>) -> Result<bool, RegistryError> {
        let (Some(known), Some((parent, _))) = (self.adoption.version_of(path), path.rsplit_once('/')) else {
            return Ok(false);
        };
        let registry = &self.router.registry;
        let Some(found) = node.map(version_of) else {
            // A migration record is never deleted, and any other deletion changes the list of its parent.
            return match registry.children_changed(parent).await {
                _ if parent == path::MIGRATIONS => Ok(true),
                Err(RegistryError::Denied { .. }) => Ok(false),
                changed => Ok(changed?.is_some_and(|changed| changed < known.changed)),
            };
        };
        let may_be_recreated =
            found.changed > known.changed && found.version <= known.version && parent != path::MIGRATIONS;
        let is_recreated =
            may_be_recreated && registry.created(path).await?.is_none_or(|created| created > known.changed);
        Ok(is_older(known, found, is_recreated))
    }

    /// Returns how the registry differs, or `None` if the client may follow it.
    async fn disagreement(&self) -> Result<Option<String>, RegistryError> {
        let offered = match &self.read.outcome {
            ReadOutcome::Route(route) => route,
            _ if is_missing(self.read) => return Ok(Some(NO_ENTRY.to_owned())),
            ReadOutcome::Refused(Rejection { fault, .. }) => return Ok(Some(fault.to_string())),
            ReadOutcome::Changing => return Ok(Some("its entry is changing".to_owned())),
        };
        let Resolution { route: known, provenance, .. } = self.known;
        let setup = self.other_setup(offered);
        let (ours, theirs) = (known.record(), offered.record());
        let follows = may_follow(
            RouteView { cluster: known.cluster(), record: &ours },
            provenance.last_event_ms,
            RouteView { cluster: offered.cluster(), record: &theirs },
            setup.is_none(),
        );
        Ok(if follows || self.is_other_deployment(offered).await? {
            None
        } else if offered.cluster() != known.cluster() {
            Some(format!("the registry names cluster {}", offered.cluster()))
        } else {
            Some(setup.unwrap_or("the registry has an earlier state of the topic's migrations").to_owned())
        })
    }

    fn other_setup(&self, offered: &Route) -> Option<&'static str> {
        let known = &self.known.route;
        // A snapshot may be older than the export from which the registry was rebuilt.
        let knows_settings = known.source() == Source::Registry || !self.is_rebuilt();
        let keeps_topics = |ours: &GroupMeta, theirs: &GroupMeta| {
            let links = [
                (&ours.retry_topic, &theirs.retry_topic),
                (&ours.dead_letter_topic, &theirs.dead_letter_topic),
            ];
            ours.topic_names() == theirs.topic_names()
                && links.iter().all(|(ours, theirs)| ours.is_none() || ours == theirs)
        };
        match group_entry(&self.known.nodes).zip(group_entry(&self.read.nodes)) {
            Some((ours, theirs)) if !keeps_topics(&ours, &theirs) => {
                Some("the registry has other topics for the group")
            }
            _ if knows_settings && !known.spec().same_client(offered.spec()) => {
                Some("the registry has other settings for that cluster")
            }
            _ => None,
        }
    }

    /// Returns whether the snapshot belongs to other brokers, as when a developer has replaced all servers.
    async fn is_other_deployment(&self, offered: &Route) -> Result<bool, RegistryError> {
        let known = &self.known.route;
        if known.source() == Source::Registry || !self.is_rebuilt() {
            return Ok(false);
        }
        let id_in = |path: &str, node: Option<Node>| ClusterMeta::parse(path, &node?.data).ok()??.kafka_id;
        let path = path::cluster(known.cluster());
        let ids = if let Some(node) = self.router.registry.read(&path).await? {
            known.spec().kafka_id.clone().zip(id_in(&path, Some(node)))
        } else {
            let path = path::cluster(offered.cluster());
            id_in(&path, self.router.snapshot.cluster(&path).await).zip(offered.spec().kafka_id.clone())
        };
        Ok(ids.is_some_and(|(before, now)| before != now))
    }
}

fn is_missing(read: &ReadResult) -> bool {
    matches!(read.outcome, ReadOutcome::Refused(Rejection { fault: RouteFault::Missing, .. }))
}
