//! Prepares and watches the topics that take a subscription's failed messages, before a message needs them.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use tracing::warn;
use zms_core::{
    backoff::Backoff,
    metadata::name::{GroupName, TopicName},
    text::escaped,
    zmsctl,
};

use super::context::{PollStatus, RegistryProbe, SubscriptionContext};
use crate::{
    consumer::{options::Options, status::health::Cause},
    engine::FailureKind,
    routing::{LinkWatch, LinkedTopics},
};

/// How often the registry is read until a topic is there.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause between the checks of a topic to which the handle cannot send.
const RECHECK: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// How long a subscription's start waits for the routes.
const START_LIMIT: Duration = Duration::from_secs(5);

/// The topics to which a subscription sends through its handle.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct FailureTopics {
    pub(crate) retries: Option<TopicName>,
    /// A handler can ask for a dead letter under any policy.
    dead_letters: Option<TopicName>,
    /// The policy or the group's entry mentions dead letters, so their topic must exist.
    needs_dead_letters: bool,
    /// The group's entry names a dead-letter topic.
    pub(crate) has_linked_dead_letters: bool,
    /// The application has not chosen where dead letters go.
    follows_entry: bool,
    has_assignment_callback: bool,
    /// The subscription has client properties, which its author may expect to cover these sends.
    has_properties: bool,
}

impl FailureTopics {
    /// Completes the retry policy from the group's entry, and returns the topics that result.
    pub(crate) fn choose(
        group: &GroupName,
        options: &mut Options,
        linked_dead_letters: Option<&TopicName>,
        retries: Option<TopicName>,
    ) -> Self {
        let uses_handle = options.dead_letters.is_none();
        let follows_entry = uses_handle && !options.retry.names_dead_letter_topic();
        options.retry = options.retry.clone().with_linked_dead_letters(linked_dead_letters);
        let dead_letters = options.retry.dead_letter_topic_for(group).ok().filter(|_| uses_handle);
        Self {
            retries,
            dead_letters: dead_letters.map(|(topic, _)| topic),
            needs_dead_letters: options.retry.uses_dead_letters(),
            has_linked_dead_letters: linked_dead_letters.is_some(),
            follows_entry,
            has_assignment_callback: options.has_callback(),
            has_properties: !options.properties.is_empty(),
        }
    }

    /// Returns the dead-letter topic, if the policy or the group's entry asks for one.
    pub(crate) fn needed_dead_letters(&self) -> Option<&TopicName> {
        self.dead_letters.as_ref().filter(|_| self.needs_dead_letters)
    }

    /// Resolves the routes, so that the first failure does not depend on the registry. The subscription
    /// starts even if that fails, because other messages do not need these topics.
    pub(crate) async fn resolve(&self, registry: &RegistryProbe) {
        if (registry.away_since)().is_none() {
            let topics = self.retries.iter().chain(&self.dead_letters);
            let routes = topics.map(|topic| (registry.keep_route)(topic.clone()));
            let _late = tokio::time::timeout(START_LIMIT, join_all(routes)).await;
        }
    }

    /// Resolves the routes that [`resolve`](Self::resolve) has not, checks that the handle can send
    /// there, and reports problems in the health until the subscription stops.
    pub(crate) fn watch(self, context: &Arc<SubscriptionContext>, is_member: bool) {
        let Some(registry) = context.registry.clone() else { return };
        let context = Arc::clone(context);
        crate::util::runtime::background().spawn(async move {
            let retries = async {
                let Some(topic) = &self.retries else { return };
                let exists =
                    || context.retries.as_ref().map_or(Some(true), |store| store.exists.get().copied());
                while RETRIES.keep_route(topic, &context, &registry).await != Some(true) || exists().is_none()
                {
                    tokio::time::sleep(INTERVAL).await;
                }
                if exists() == Some(true) {
                    self.await_access(topic, &RETRIES, &context).await;
                }
            };
            let dead_letters = self.await_dead_letter_topic(&context, &registry);
            let links = self.report_unused_links(&context, registry.links.clone(), is_member);
            tokio::select! {
                ((), (), ()) = async { tokio::join!(retries, dead_letters, links) } => {}
                () = context.stopping() => {}
            }
        });
    }

    async fn await_dead_letter_topic(&self, context: &SubscriptionContext, registry: &RegistryProbe) {
        let Some(topic) = self.needed_dead_letters() else { return };
        loop {
            match DEAD_LETTERS.keep_route(topic, context, registry).await {
                Some(true) => break,
                Some(false) => report_missing(context, topic),
                None => {}
            }
            tokio::time::sleep(INTERVAL).await;
        }
        context.view().dead_letter_topic = None;
        self.await_access(topic, &DEAD_LETTERS, context).await;
    }

    /// Keeps the reason in the health until the handle can send to `topic`.
    async fn await_access(&self, topic: &TopicName, purpose: &Purpose, context: &SubscriptionContext) {
        let Some(registry) = &context.registry else { return };
        for failures in 1.. {
            let Some(error) = (registry.check_send)(topic.clone()).await else { break };
            // A listener that expects TLS or SASL just closes the connection.
            let may_lack_credentials = matches!(error.kind, FailureKind::Denied | FailureKind::Unreachable);
            let advice = if self.has_properties && may_lack_credentials {
                "; the producer sends them without the subscription's properties, so give it any credentials in \
                 [producer.properties]"
            } else {
                ""
            };
            purpose.report(topic, &format!("{error}{advice}"), context);
            tokio::time::sleep(RECHECK.delay(failures, fastrand::u64(..))).await;
        }
        *(purpose.problem)(&mut context.view()) = None;
    }

    async fn report_unused_links(
        &self,
        context: &SubscriptionContext,
        mut watch: LinkWatch,
        is_member: bool,
    ) {
        let mut links = Some(watch.current());
        while let Some(current) = links {
            let retries = self.unread_retry_topic(&current).filter(|_| is_member);
            let dead_letters = self.other_dead_letter_topic(&current);
            for reason in retries.iter().chain(&dead_letters) {
                warn!(group = %context.group, "{}", escaped(&reason));
            }
            let retries = retries.map(|reason| Cause::RetryTopic { reason });
            let dead_letters = dead_letters.map(|reason| Cause::DeadLetterTopic { reason });
            context.view().unused_links = retries.into_iter().chain(dead_letters).collect();
            // The operator may have set up the default topic, for which nothing else waits.
            if let Some((topic, registry)) = self.dead_letters.as_ref().zip(context.registry.as_ref())
                && current.dead_letters.as_ref() == Some(topic)
            {
                let _unneeded = (registry.keep_route)(topic.clone()).await;
            }
            links = watch.changed_from(&current).await;
        }
    }

    fn unread_retry_topic(&self, links: &LinkedTopics) -> Option<String> {
        let topic = links.retries.as_ref().filter(|_| links.retries != self.retries)?;
        let remedy = if self.has_assignment_callback {
            "a member with an assignment callback or start offsets cannot, because any member may get a retry"
        } else {
            "restart the service, and run `zmsctl doctor` if that does not help"
        };
        Some(format!("the group has the retry topic {topic}, which this member does not read; {remedy}"))
    }

    fn other_dead_letter_topic(&self, links: &LinkedTopics) -> Option<String> {
        let topic = links.dead_letters.as_ref().filter(|_| links.dead_letters != self.dead_letters)?;
        self.follows_entry.then(|| {
            format!("the group's dead-letter topic has changed to {topic}; restart the service to send there")
        })
    }
}

/// The kind of messages that a topic receives, and the health field that reports errors in sending them.
struct Purpose {
    what: &'static str,
    problem: fn(&mut PollStatus) -> &mut Option<String>,
}

const RETRIES: Purpose = Purpose { what: "retries", problem: |view| &mut view.retry_topic };
const DEAD_LETTERS: Purpose = Purpose { what: "dead letters", problem: |view| &mut view.dead_letter_topic };

impl Purpose {
    /// Returns whether the topic is registered, or `None` after an error.
    async fn keep_route(
        &self,
        topic: &TopicName,
        context: &SubscriptionContext,
        registry: &RegistryProbe,
    ) -> Option<bool> {
        let error = match (registry.keep_route)(topic.clone()).await {
            Ok(is_registered) => return Some(is_registered),
            Err(error) => error,
        };
        // An outage of the registry has a cause of its own.
        if (registry.away_since)().is_none() {
            self.report(topic, &error, context);
        }
        None
    }

    fn report(&self, topic: &TopicName, error: &str, context: &SubscriptionContext) {
        let reason = format!("cannot send {} to {topic}: {error}", self.what);
        if (self.problem)(&mut context.view()).replace(reason.clone()).is_none() {
            warn!(group = %context.group, "{}", escaped(&reason));
        }
    }
}

fn report_missing(context: &SubscriptionContext, topic: &TopicName) {
    let reason = format!(
        "the dead-letter topic {topic} is not in the registry, so a message that fails will block; run `{}`, \
         or without a group `{}`",
        zmsctl!("group set {} --dead-letters {}", context.group, topic),
        zmsctl!("topic create {} --cluster <cluster> --partitions <number> --register", topic)
    );
    if context.view().dead_letter_topic.replace(reason.clone()).is_none() {
        warn!(group = %context.group, "{}", escaped(&reason));
    }
}
