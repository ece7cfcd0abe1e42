//! Creates the Kafka client for a route.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::warn;
use zms_core::{
    backoff::Backoff,
    consumer::assignor::Negotiation,
    metadata::property::{Scope, screen},
    routing::cutover::ClientTarget,
    text::escaped,
};

use super::{
    group_lookup::GroupLookup, manual_assign::ManualAssignConsumer, start_offset_lookup::LookupClientFactory,
    stored_offsets::StoredOffsets,
};
use crate::{
    consumer::{
        control::context::SubscriptionContext,
        handler::{delivery::Origin, log_id::TopicCopy},
        options::{
            Options,
            client_spec::{consumer_spec, set_assignor},
            max_poll_interval,
            mode::Mode,
            overrides::usable,
        },
        partition::{
            assigned::AssignedPartitions, notifier::AssignmentNotifier, start_offset::StartOffsetPolicy,
            stored_logs::StoredLogs,
        },
        worker::pool::Pool,
    },
    engine::{ConsumerClient, ConsumerSpec, Engine, Membership},
};

/// The backoff between attempts to create a client.
pub(crate) const RECONNECT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// The state of a subscription that is about to create a client.
pub(crate) struct Connecting {
    pub(crate) target: ClientTarget,
    /// The subscription is switching here from another cluster.
    pub(crate) switched: bool,
    /// The new client replaces one on the same cluster.
    pub(crate) resumes: bool,
    /// Start offsets for partitions without a committed offset, overriding `consume_from`. A negative value means the
    /// log start.
    pub(crate) inherited_offsets: Option<Vec<i64>>,
    /// The workers for this topic on this cluster.
    pub(crate) pool: Option<Box<Pool>>,
    /// The choice of assignor, unless one is configured.
    pub(crate) negotiation: Option<Box<Negotiation>>,
    /// The lookup that precedes the first choice.
    pub(crate) lookup: Option<GroupLookup>,
    pub(crate) failures: u32,
    pub(crate) not_before: Instant,
}

/// A new client and the state that belongs to it.
pub(crate) struct OpenedClient {
    pub(crate) client: Box<dyn ConsumerClient>,
    pub(crate) assigned: Arc<AssignedPartitions>,
    pub(crate) lookup_clients: LookupClientFactory,
    pub(super) stored_offsets: Option<StoredOffsets>,
}

impl Connecting {
    pub(crate) fn new(target: ClientTarget, switched: bool) -> Self {
        let now = Instant::now();
        Self {
            target,
            switched,
            resumes: false,
            inherited_offsets: None,
            pool: None,
            negotiation: None,
            lookup: None,
            failures: 0,
            not_before: now,
        }
    }

    /// Changes the target and resets the backoff.
    pub(crate) fn with_target(self, target: ClientTarget) -> Self {
        Self { target, failures: 0, not_before: Instant::now(), ..self }
    }

    /// Counts a failure and delays the next attempt.
    pub(crate) fn back_off(&mut self) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = Instant::now() + RECONNECT_BACKOFF.delay(self.failures, fastrand::u64(..));
    }

    pub(crate) fn open(
        &self,
        engine: &Arc<dyn Engine>,
        options: &Options,
        context: &Arc<SubscriptionContext>,
        adjust: impl FnOnce(&mut ConsumerSpec),
    ) -> Result<OpenedClient, String> {
        let route = &self.target.route;
        let mode_options = &options.mode;
        let mode = Mode::of(mode_options, route)?;
        let origin = Arc::new(Origin {
            group: route.group.clone(),
            cluster: route.cluster.name.clone(),
            topic: route.topic.clone(),
            retries_of: options.retries_of.as_ref().map(|route| route.borrow().group.clone()),
        });
        let visit =
            context.shared.visit.lock().clone().filter(|visit| visit.stay.cluster == route.cluster.name);
        let inherited = self.inherited_offsets.clone().or_else(|| visit.as_ref()?.start.clone());
        let elsewhere = mode_options.has_offsets_only_elsewhere(&route.cluster.name);
        let arrival = self.target.arrival_offsets();
        if elsewhere && !self.switched && inherited.is_none() && arrival.is_empty() {
            warn!(topic = %route.topic, cluster = %route.cluster.name,
                  "start_at has offsets only for other clusters, so the topic has switched clusters; starting at the earliest offset");
        }
        let consume_from = mode_options.consume_from.unwrap_or(route.consume_from);
        let switched = self.switched || elsewhere || inherited.is_some();
        let arrival = inherited.unwrap_or(arrival);
        let after_copy = match &visit {
            _ if mode == Mode::Member => None,
            Some(visit) => visit.start_after_copy(),
            None => self.target.start_after_copy().filter(|_| self.switched && !self.resumes),
        };
        let policy = StartOffsetPolicy {
            migration: self.target.placement.start.clone(),
            after_copy,
            consume_from,
            arrival: switched.then_some(arrival),
            explicit: mode_options.start_at.get(route.cluster.name.as_str()).cloned().unwrap_or_default(),
            topic_recreated: false,
        };
        for dropped in
            screen(Scope::Consumer, &route.consumer).1.into_iter().chain(usable(route, &options.properties).1)
        {
            warn!(group = %route.group, dropped = %escaped(&dropped),
                "the registry has a consumer setting that is not used");
        }
        let mut spec = consumer_spec(route, options, &mode)?;
        adjust(&mut spec);
        if let Some(negotiation) = &self.negotiation {
            set_assignor(&mut spec, negotiation.assignor());
        }
        let mut assigned = AssignedPartitions::new(
            origin,
            Arc::clone(&context.shared),
            policy,
            max_poll_interval(&spec.properties),
        );
        assigned.named_copy = TopicCopy::of_route(route);
        *assigned.read_limits.get_mut() = visit.and_then(|visit| visit.stay.limit);
        assigned.stored = options.start_offsets.is_some().then(|| StoredLogs::new(route, consume_from));
        assigned.notifier = AssignmentNotifier::new(options, &assigned.origin, &context.shared);
        assigned.attach(Arc::<SubscriptionContext>::downgrade(context));
        let assigned = Arc::new(assigned);
        let offset_store = match &mode {
            Mode::ManualAssign(manual) if manual.positions.is_none() => {
                Some(context.shared.offset_stores.of(&route.cluster.name))
            }
            _ => None,
        };
        let listener = Arc::clone(&assigned);
        let client: Result<Box<dyn ConsumerClient>, _> = match mode {
            Mode::Member => engine.open_consumer(&spec, listener),
            Mode::ManualAssign(manual) => ManualAssignConsumer::open(
                &**engine,
                &spec,
                listener,
                manual.partitions,
                offset_store.clone(),
            )
            .map(|client| Box::new(client) as _),
        };
        let client = client.map_err(|error| error.to_string())?;
        let spec = ConsumerSpec { membership: Membership::Alone, ..spec };
        Ok(OpenedClient {
            client,
            assigned,
            lookup_clients: LookupClientFactory { engine: Arc::clone(engine), spec, offset_store },
            stored_offsets: StoredOffsets::new(options),
        })
    }
}
