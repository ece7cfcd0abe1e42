//! Resolves the group of a subscription, and registers it as a member.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::try_join_all;
use tracing::warn;
use zms_core::{
    consumer::retry_topic,
    metadata::{
        name::{GroupName, TopicName},
        path,
    },
    migration::registration::{RegistrationData, Role},
    text::escaped,
    zmsctl,
};

use super::{dead_letters::DeadLetterSender, handle::Zms, needed_topics, subscriptions::SubscriptionGuard};
use crate::{
    consumer::{
        BindRequest, FailureTopics, GroupBinding, GroupClaim, RegistrationHandle, RegistryProbe,
        SubscribeError, SubscriptionControl,
    },
    routing::{GroupLease, ResolveError, TopicShare},
    util::runtime::background,
};

/// Keeps a subscription registered, in the handle and in the registry, until it has left its group.
struct Registration {
    /// Shared by the subscription's topics.
    guard: Arc<SubscriptionGuard>,
    /// Deregisters when dropped.
    _lease: GroupLease,
}

impl GroupClaim for Registration {
    fn started(&self, control: SubscriptionControl) {
        self.guard.started(control);
    }
}

impl Zms {
    pub(super) async fn bind(
        &self,
        group: &str,
        request: BindRequest,
    ) -> Result<GroupBinding, SubscribeError> {
        // A reader that commits under the name of its own group registers as a member of it.
        if request.positions_as.as_deref() != Some(group) {
            self.check_positions(&GroupName::new(group)?, &request).await?;
        }
        let mut binding = self.bind_group(group, &request.topics, request.is_manual_assign).await?;
        let linked = match self.inner.direct {
            Some(_) => needed_topics::check(&mut binding, &request).await?,
            None => binding.registry.as_ref().and_then(|registry| registry.links.current().retries),
        };
        let reads_linked = linked.is_some() && request.can_read_retries && !binding.route.borrow().broadcast;
        if request.needs_retry_topic || reads_linked {
            match self.bind_retries(&binding.group, linked).await {
                Ok(reader) => binding.retries = Some(Box::new(reader)),
                Err(error) if request.needs_retry_topic => return Err(error),
                // The service has not asked for this topic, so it must be able to start. The health says so.
                Err(error) => warn!(group, error = %escaped(&error), "cannot read the group's retry topic"),
            }
        }
        Ok(binding)
    }

    async fn bind_retries(
        &self,
        group: &GroupName,
        linked: Option<TopicName>,
    ) -> Result<GroupBinding, SubscribeError> {
        let topic = linked.map_or_else(|| retry_topic::names_for(group).map(|(topic, _)| topic), Ok)?;
        let declared = self.inner.direct.iter().map(|_| topic.clone()).collect();
        let reason = match self.bind_group(topic.as_str(), &declared, false).await {
            Ok(binding) if binding.other_topics.is_empty() && binding.route.borrow().topic == topic => {
                if !binding.route.borrow().broadcast {
                    return Ok(binding);
                }
                format!("group {topic} reads the retry topic, and must not broadcast")
            }
            Ok(_) => format!("group {topic} must read the retry topic {topic}, and no other"),
            Err(SubscribeError::Unresolved(ResolveError::UnknownGroup { .. })) => {
                format!(
                    "the retry topic is not set up; run `{}`",
                    zmsctl!("group set {} --retries --dead-letters", group)
                )
            }
            Err(error) => return Err(error),
        };
        Err(SubscribeError::Option { group: group.clone(), reason })
    }

    async fn bind_group(
        &self,
        group: &str,
        named: &BTreeSet<TopicName>,
        broadcast: bool,
    ) -> Result<GroupBinding, SubscribeError> {
        let group = GroupName::new(group)?;
        let guard = Arc::new(self.inner.subscriptions.reserve(Some(&group))?);
        if let Some(direct) = &self.inner.direct {
            if named.is_empty() {
                let reason = "without a registry, a subscription must name its topics; set `topics` in the code, or in the \
                              file's section of the group";
                return Err(SubscribeError::Option { group, reason: reason.to_owned() });
            }
            // This registry fails only once the handle is closed.
            let topics: Vec<_> = named.iter().cloned().collect();
            direct.declare_group(&group, &topics).await.map_err(|_| ResolveError::Closed)?;
        }
        let registration = RegistrationData { broadcast, ..RegistrationData::new(Role::Member) };
        let lease = self.inner.router.member(&group, registration.clone()).await?;
        let all = lease.topics();
        check_agreement(&group, named, &all)?;
        // Unlike a plain lease, a share never follows its group to another topic.
        let mut leases = if all.len() > 1 || !named.is_empty() {
            let own = all.iter().filter(|topic| named.is_empty() || named.contains(*topic));
            let shares = own
                .map(|topic| TopicShare { topic: topic.clone(), all: named.is_empty().then(|| all.clone()) });
            let leases =
                shares.map(|share| self.inner.router.member_for(&group, share, registration.clone()));
            // The first lease has only served to find the topics.
            try_join_all(leases).await?
        } else {
            vec![lease]
        };
        let bind = |lease| self.member_binding(group.clone(), Arc::clone(&guard), lease, broadcast);
        let first = bind(leases.remove(0));
        Ok(GroupBinding { other_topics: leases.into_iter().map(bind).collect(), ..first })
    }

    fn member_binding(
        &self,
        group: GroupName,
        guard: Arc<SubscriptionGuard>,
        lease: GroupLease,
        broadcast: bool,
    ) -> GroupBinding {
        let peers = Some(lease.peers());
        let registration =
            Some(RegistrationHandle { writer: Arc::clone(&lease.writer), runtime: background(), broadcast });
        GroupBinding { registration, peers, ..self.binding(group, guard, lease) }
    }

    /// Migrations do not wait for a standalone reader, so it does not register.
    pub(super) async fn bind_standalone(
        &self,
        topic: &str,
        request: BindRequest,
    ) -> Result<GroupBinding, SubscribeError> {
        let topic = TopicName::new(topic)?;
        let group = GroupName::new(topic.as_str())?;
        if request.topics.iter().any(|named| *named != topic) {
            let reason = "a standalone reader has one topic, so `topics` cannot name others".to_owned();
            return Err(SubscribeError::Option { group, reason });
        }
        self.check_positions(&group, &request).await?;
        let guard = self.inner.subscriptions.reserve(None)?;
        let lease = self.inner.router.reader(&topic, &group).await?;
        let mut binding = self.binding(group, Arc::new(guard), lease);
        if self.inner.direct.is_some() {
            needed_topics::check(&mut binding, &request).await?;
        }
        Ok(binding)
    }

    /// Refuses to commit a standalone reader's offsets under the name of a group, which would skip those records.
    ///
    /// An entry alone proves nothing, because `cluster import` registers the name of a reader that has run without
    /// a registry. But only members register below an entry.
    async fn check_positions(&self, group: &GroupName, request: &BindRequest) -> Result<(), SubscribeError> {
        // The check of the options reports an invalid name.
        let Some(Ok(name)) = request.positions_as.as_ref().map(GroupName::new) else { return Ok(()) };
        let has_had_members = match self.inner.router.away_since() {
            Some(_) => Err("the registry is unreachable".to_owned()),
            None => {
                self.inner.registry.has_had_children(&path::group(&name)).await.map_err(|it| it.to_string())
            }
        };
        match has_had_members {
            Ok(false) => Ok(()),
            Ok(true) => {
                let reason = format!(
                    "positions_as names the registered group {name}, whose members would miss the messages \
                     that this reader commits; choose another name, or run `{}` if the reader replaces that \
                     group",
                    zmsctl!("group remove {}", name.as_str())
                );
                Err(SubscribeError::Option { group: group.clone(), reason })
            }
            // A reader must be able to restart from its snapshot during an outage of the registry.
            Err(error) => {
                warn!(%name, error, "cannot check whether positions_as names a registered group");
                Ok(())
            }
        }
    }

    fn binding(&self, group: GroupName, guard: Arc<SubscriptionGuard>, lease: GroupLease) -> GroupBinding {
        let router = Arc::downgrade(&self.inner.router);
        let failure_routes = Arc::downgrade(&self.inner.failure_routes);
        let producers = Arc::downgrade(&self.inner.producers);
        let registry = RegistryProbe {
            check_send: Arc::new(move |topic| {
                let alive = producers.upgrade();
                Box::pin(async move { alive?.check_send(&topic).await.err() })
            }),
            keep_route: Arc::new(move |topic| {
                let alive = failure_routes.upgrade();
                Box::pin(async move { alive.ok_or("the handle is closed")?.keep(topic).await })
            }),
            links: lease.links(),
            is_direct: self.inner.direct.is_some(),
            away_since: Arc::new(move || router.upgrade()?.away_since()),
            stale_reason: Arc::new(lease.stale_probe()),
        };
        GroupBinding {
            group,
            engine: Arc::clone(&self.inner.engine),
            route: lease.routes.clone(),
            registration: None,
            dead_letters: Some(Arc::new(DeadLetterSender(Arc::clone(&self.inner.resolver)))),
            outputs: Some(Arc::new(self.inner.outputs.clone())),
            registry: Some(registry),
            peers: None,
            claim: Box::new(Registration { guard, _lease: lease }),
            other_topics: Vec::new(),
            retries: None,
            owner: Some(Arc::clone(&self.inner) as _),
            failure_topics: FailureTopics::default(),
        }
    }
}

/// Checks that the topics which a subscription names, if any, are in its group's entry. It may leave some
/// out, because two versions of a service run side by side while the group gains or loses a topic.
fn check_agreement(
    group: &GroupName,
    named: &BTreeSet<TopicName>,
    entry: &[TopicName],
) -> Result<(), SubscribeError> {
    let entry: BTreeSet<_> = entry.iter().cloned().collect();
    let list =
        |topics: &BTreeSet<TopicName>| topics.iter().map(TopicName::as_str).collect::<Vec<_>>().join(",");
    if !named.is_subset(&entry) {
        let reason = format!(
            "the subscription names the topics {}, but the group's entry has {}; correct the service, or run `{}`",
            list(named),
            list(&entry),
            zmsctl!("group set {} --topic {}", group, list(&(&entry | named)))
        );
        return Err(SubscribeError::Option { group: group.clone(), reason });
    }
    if !named.is_empty() && *named != entry {
        warn!(%group, topics = list(&(&entry - named)),
            "the group has topics that this subscription does not name; they wait for a member that does");
    }
    Ok(())
}
