//! Opening a client for a route.

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::warn;
use zms_core::{
    backoff::Backoff,
    consumer::assignor::{ASSIGNOR_PROPERTY, Negotiation},
    metadata::property::{Scope, screen},
    routing::{cutover::ClientTarget, route::GroupRoute},
};

use super::{
    group_lookup::GroupLookup, manual_assign::ManualAssignConsumer, start_offset_lookup::LookupClientFactory,
};
use crate::{
    consumer::{
        control::context::Context,
        handler::delivery::Origin,
        options::{
            Options, max_poll_interval,
            mode::Mode,
            overrides::{properties, usable},
        },
        partition::{assigned::AssignedPartitions, start_offset::StartOffsetPolicy},
        worker::pool::Pool,
    },
    engine::{ConsumerClient, ConsumerSpec, Engine, Membership},
};

/// Between attempts to open a client.
pub(crate) const RECONNECT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// No client is open; one is to be.
pub(crate) struct Connecting {
    pub(crate) target: ClientTarget,
    /// The member comes from another cluster.
    pub(crate) moved: bool,
    /// A client was open on this very cluster before, and has not finished there.
    pub(crate) resumes: bool,
    /// Where to begin on partitions without a position, whatever else is said; below 0: at the oldest message.
    pub(crate) inherited_offsets: Option<Vec<i64>>,
    /// The workers for this topic on this cluster.
    pub(crate) pool: Option<Box<Pool>>,
    /// The choice of assignor, unless one is configured.
    pub(crate) negotiation: Option<Box<Negotiation>>,
    /// The lookup that precedes the first choice.
    pub(crate) lookup: Option<GroupLookup>,
    pub(crate) since: Instant,
    pub(crate) failures: u32,
    pub(crate) not_before: Instant,
}

/// A client, what it holds, and who else may ask its cluster.
pub(crate) struct OpenedClient {
    pub(crate) client: Box<dyn ConsumerClient>,
    pub(crate) assigned: Arc<AssignedPartitions>,
    pub(crate) lookup_clients: LookupClientFactory,
}

impl Connecting {
    /// Begins on a cluster.
    pub(crate) fn towards(target: ClientTarget, moved: bool) -> Self {
        let now = Instant::now();
        Self {
            target,
            moved,
            resumes: false,
            inherited_offsets: None,
            pool: None,
            negotiation: None,
            lookup: None,
            since: now,
            failures: 0,
            not_before: now,
        }
    }

    /// Another target, at once.
    pub(crate) fn redirected(self, target: ClientTarget) -> Self {
        Self { target, failures: 0, not_before: Instant::now(), ..self }
    }

    /// Puts the next attempt off, longer after each failure.
    pub(crate) fn back_off(&mut self) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = Instant::now()
            + RECONNECT_BACKOFF.delay(self.failures, RandomState::new().hash_one(self.failures));
    }

    pub(crate) fn open(
        &self,
        engine: &Arc<dyn Engine>,
        options: &Options,
        context: &Context,
    ) -> Result<OpenedClient, String> {
        let route = &self.target.route;
        let told = &options.mode;
        let mode = Mode::of(told, route)?;
        let origin = Arc::new(Origin {
            group: route.group.clone(),
            cluster: route.cluster.name.clone(),
            topic: route.topic.clone(),
        });
        let elsewhere = told.has_offsets_only_elsewhere(&route.cluster.name);
        let arrival = self.target.arrival_offsets();
        if elsewhere && !self.moved && arrival.is_empty() {
            warn!(topic = %route.topic, cluster = %route.cluster.name,
                  "start_at has positions on other clusters only: the topic has moved here; beginning at its oldest message");
        }
        let consume_from = told.consume_from.unwrap_or(route.consume_from);
        let moved = self.moved || elsewhere || self.inherited_offsets.is_some();
        let arrival = self.inherited_offsets.clone().unwrap_or(arrival);
        let arrives_alone = self.moved && !self.resumes && matches!(mode, Mode::ManualAssign(_));
        let policy = StartOffsetPolicy {
            migration: self.target.placement.start.clone(),
            after_copy: self.target.start_after_copy().filter(|_| arrives_alone),
            consume_from,
            arrival: moved.then_some(arrival),
            explicit: told.start_at.get(route.cluster.name.as_str()).cloned().unwrap_or_default(),
            topic_recreated: false,
        };
        for dropped in
            screen(Scope::Consumer, &route.consumer).1.into_iter().chain(usable(route, &options.properties).1)
        {
            warn!(group = %route.group, %dropped, "the registry has a consumer setting that is not used");
        }
        let mut spec = consumer_spec(route, options, &mode)?;
        // Engines default to the cooperative assignor.
        if let Some(eager) = self.negotiation.as_deref().map(Negotiation::assignor).filter(|it| it.is_eager())
        {
            spec.properties.push((ASSIGNOR_PROPERTY.to_owned(), eager.offer().to_owned()));
        }
        let assigned = AssignedPartitions::new(
            origin,
            Arc::clone(&context.shared),
            policy,
            max_poll_interval(&spec.properties),
        );
        let assigned = Arc::new(assigned);
        let offset_store = match &mode {
            Mode::ManualAssign(alone) if alone.positions.is_none() => {
                Some(context.shared.offset_stores.of(&route.cluster.name))
            }
            _ => None,
        };
        let listener = Arc::clone(&assigned);
        let client: Result<Box<dyn ConsumerClient>, _> = match mode {
            Mode::Member => engine.open_consumer(&spec, listener),
            Mode::ManualAssign(alone) => {
                ManualAssignConsumer::open(&**engine, &spec, listener, alone.partitions, offset_store.clone())
                    .map(|client| Box::new(client) as _)
            }
        };
        let client = client.map_err(|error| error.to_string())?;
        let spec = ConsumerSpec { membership: Membership::Alone, ..spec };
        Ok(OpenedClient {
            client,
            assigned,
            lookup_clients: LookupClientFactory { engine: Arc::clone(engine), spec, offset_store },
        })
    }
}

/// The consumer for a route, without the registry settings that librdkafka would refuse.
pub(crate) fn consumer_spec(
    route: &GroupRoute,
    options: &Options,
    mode: &Mode,
) -> Result<ConsumerSpec, String> {
    let mut properties = properties(&usable(route, &options.properties).0, &options.properties)?;
    if let (Mode::Member, Some(instance)) = (mode, &options.mode.instance) {
        properties.push(("group.instance.id".to_owned(), instance.clone()));
    }
    Ok(ConsumerSpec {
        cluster: Arc::clone(&route.cluster),
        client_id: options.client_id.clone(),
        group: mode.group(route).clone(),
        topic: route.topic.clone(),
        membership: mode.membership(),
        properties,
    })
}
