//! Validates a subscription's options and starts its poll loops.

use std::{num::NonZeroUsize, sync::Arc};

use tokio::sync::watch;
use zms_core::{migration::failover::ClientReport, routing::route::GroupRoute};

use super::retry_reader::RetryReader;
use crate::consumer::{
    control::{context::SubscriptionContext, failure_topics::FailureTopics},
    cutover::{ClientDriver, CloseGuard, CutoverDriver},
    group_binding::{GroupBinding, GroupClaim, SubscriptionControl},
    options::{Options, client_spec::consumer_spec, mode::Mode, ordering::Ordering},
    partition::{assigned::SubscriptionShared, pauses::Pauses},
    scheduler::{self, Sleeper},
    status::error::SubscribeError,
    subscription::Subscription,
    worker::{
        call_slots::CallSlots, dead_letter_publisher::DeadLetterPublisher, delayed::DueRule,
        lanes::BatchSize, limiter::HandlerLimiter, outcome_processor::OutcomeProcessor,
        pending_calls::Outputs, pool::PoolConfig, pool_sizer::PoolSizer, retry_store::RetryStore,
        runner::Runner,
    },
};
use crate::{
    engine::{Engine, prefetch_budget::PrefetchBudget, trial::TrialSpec},
    routing::StandbyClient,
};

pub(super) fn runtime_of(binding: &GroupBinding) -> Result<tokio::runtime::Handle, SubscribeError> {
    tokio::runtime::Handle::try_current()
        .map_err(|_| SubscribeError::NoRuntime { group: binding.group.clone() })
}

/// Starts one poll loop for each of the group's topics, and one for its retry topic. They share the handler
/// and its limits.
pub(super) fn start(
    mut binding: GroupBinding,
    mut options: Options,
    batch_size: BatchSize,
    runner: Arc<dyn Runner>,
) -> Result<Subscription, SubscribeError> {
    if options.has_callback() {
        options.runtime = Some(runtime_of(&binding)?);
    }
    let (group, others) = (binding.group.clone(), std::mem::take(&mut binding.other_topics));
    let owner = binding.owner.take();
    let invalid = |reason| SubscribeError::Option { group: group.clone(), reason };
    let workers = options.check().map_err(invalid)?;
    if matches!(batch_size, BatchSize::One) && !options.batch_wait.is_zero() {
        return Err(invalid(
            "batch_wait needs a batch handler, but this handler takes one message".to_owned(),
        ));
    }
    check_start_offsets(&binding, &options).map_err(|reason| invalid(format!("start_offsets {reason}")))?;
    let reader = RetryReader::split_off(&mut binding, &others, &mut options).map_err(invalid)?;
    let options = options.for_each_of(1 + others.len()).map_err(invalid)?;
    let mut limiter =
        HandlerLimiter::new(options.rate().map_err(invalid)?, options.adaptive().map_err(invalid)?.as_ref());
    limiter.slots =
        (options.is_one_of_several || reader.is_some()).then(|| Arc::new(CallSlots::new(workers)));
    limiter.keys = (reader.is_some() && options.ordering != Ordering::Unordered).then(Arc::default);
    let limiter = Arc::new(limiter);
    let retries = reader.as_ref().map(|reader| Arc::clone(&reader.store));
    let failure_topics = std::mem::take(&mut binding.failure_topics);
    let is_member = !options.mode.is_manual_assign() && !binding.route.borrow().broadcast;
    let outputs = Arc::new(outputs_of(&binding, &options));
    let handling = Handling { workers, batch_size, runner, outputs, limiter: Arc::clone(&limiter), retries };
    let topics = std::iter::once(binding).chain(others).map(|binding| (binding, options.clone()));
    let mut loops: Vec<PollLoop> = Vec::new();
    let mut writers = Vec::new();
    for (binding, options) in topics.chain(reader.map(|reader| (reader.binding, reader.options))) {
        writers.push(binding.registration.as_ref().map(|registration| Arc::clone(&registration.writer)));
        let beside = loops.first().map(|first| &*first.close_guard.context);
        let prepared = prepare(binding, options, handling.clone(), &failure_topics, beside)?;
        loops.push(prepared);
    }
    let control = SubscriptionControl(loops.iter().map(|it| Arc::clone(&it.close_guard.context)).collect());
    if options.is_ready_when_caught_up {
        control.own().iter().for_each(|context| context.caught_up.require());
    }
    loops[0].claim.started(control.clone());
    for prepared in loops {
        prepared.spawn()?;
    }
    for (index, writer) in writers.into_iter().enumerate().filter_map(|(index, it)| Some((index, it?))) {
        super::health_report::publish(control.clone(), index, writer, options.publishes_errors);
    }
    failure_topics.watch(&control.0[0], is_member);
    Ok(Subscription::new(control, owner, limiter.slots.clone(), options.stop_timeout()))
}

/// Refuses the options under which one offset for each log cannot describe what has been handled.
fn check_start_offsets(binding: &GroupBinding, options: &Options) -> Result<(), &'static str> {
    if options.start_offsets.is_none() {
        Ok(())
    } else if options.ordering != Ordering::Partition {
        Err(
            "needs partition order, because other orders handle a message before earlier ones of its partition",
        )
    } else if options.retry.has_retry_topic {
        Err("excludes a retry topic, because a retry is handled after later messages of its partition")
    } else if options.mode.is_manual_assign() || binding.route.borrow().broadcast {
        Err(
            "needs a group without broadcast, because a migration waits only for such a group while it is stopped",
        )
    } else {
        Ok(())
    }
}

fn outputs_of(binding: &GroupBinding, options: &Options) -> Outputs {
    let Some(sink) = binding.outputs.clone() else {
        return Outputs::refused("a subscription without a handle has no outputs");
    };
    if options.start_offsets.is_some() {
        return Outputs::refused(
            "a subscription with start_offsets has no outputs, because a crash after the service has stored an \
             offset would lose them; store them in an outbox table instead",
        );
    }
    let mut scope = binding.group.to_string();
    // All standalone readers of a topic have its name as their group.
    if options.mode.standalone {
        // A suffix tells whether the handle has a registry, which must not change the ids.
        let instance = options.client_id.split('+').next();
        scope.extend(["/", options.mode.positions_as.as_deref().or(instance).unwrap_or_default()]);
    }
    Outputs::new(sink, scope)
}

/// The handler, limits and retry topic that the poll loops of a subscription share.
#[derive(Clone)]
struct Handling {
    workers: NonZeroUsize,
    batch_size: BatchSize,
    runner: Arc<dyn Runner>,
    outputs: Arc<Outputs>,
    limiter: Arc<HandlerLimiter>,
    retries: Option<Arc<RetryStore>>,
}

/// Prepares the consumer of one topic. `beside` is the subscription's first topic, unless this is the first.
fn prepare(
    binding: GroupBinding,
    mut options: Options,
    Handling { workers, batch_size, runner, outputs, limiter, retries }: Handling,
    failure_topics: &FailureTopics,
    beside: Option<&SubscriptionContext>,
) -> Result<PollLoop, SubscribeError> {
    let GroupBinding { group, engine, route, registration, dead_letters, registry, peers, claim, .. } =
        binding;
    let invalid = |reason| SubscribeError::Option { group: group.clone(), reason };
    engine.check_consumer_properties(&options.properties).map_err(invalid)?;
    let first = Arc::clone(&route.borrow());
    options.mode.check(&first).map_err(invalid)?;
    let offset_stores = options.mode.offset_stores().map_err(invalid)?;
    let shared = SubscriptionShared {
        pauses: Arc::new(Pauses::new(route.clone(), options.retries_of.clone())),
        prefetch: Arc::new(PrefetchBudget::of_buffer(options.buffer.bytes)),
        marks_commits: options.mode.is_manual_assign()
            && crate::engine::client_id::is_without_registry(&options.client_id),
        ..SubscriptionShared::new(options.drain_limit, offset_stores, options.mode.tags.clone())
    };
    let sink = options.dead_letters.clone().or(dead_letters);
    let owner = beside.map_or(&group, |first| &first.group);
    let mut publisher = DeadLetterPublisher::new(sink, &options.retry, owner, Arc::clone(&shared.stats));
    publisher.retries.clone_from(&retries);
    publisher
        .check(&options.retry, &first.topic)
        .map_err(|reason| invalid(format!("dead letters: {reason}")))?;
    // Operators' tools learn from this which topics a group uses if its entry does not name them.
    let report = ClientReport {
        dead_letter_topic: failure_topics.needed_dead_letters().cloned(),
        retry_topic: failure_topics.retries.clone().filter(|topic| *topic != first.topic),
        ..ClientReport::default()
    };
    if let Some(registration) = registration.as_ref().filter(|_| report != ClientReport::default()) {
        registration.writer.report(report);
    }
    if let Some(registration) = &registration {
        registration.writer.try_standby(standby_client(&engine, route.clone(), options.clone()));
    }
    let sizer = PoolSizer::new(workers, limiter.is_adaptive(), options.stuck_after);
    let processor = OutcomeProcessor::new(
        options.retry.clone(),
        options.timeout,
        publisher,
        outputs,
        limiter,
        Arc::clone(&shared.stats),
    );
    let processor = Arc::new(processor);
    let pool_config = PoolConfig {
        ordering: options.ordering,
        work_stealing: options.work_stealing,
        batch_size,
        batch_wait: options.batch_wait,
        due_rule: match options.retries_of.clone().zip(retries.clone()) {
            Some((route, store)) => Some(DueRule::Retry(route, store)),
            None => (!options.delay.is_zero()).then_some(DueRule::Age(options.delay)),
        },
        pauses: Arc::clone(&shared.pauses),
        runner,
        processor,
    };
    let mut context = SubscriptionContext::new(Arc::new(shared), Arc::new(sizer), &first, registry);
    context.retries = retries;
    let context = Arc::new(match beside {
        Some(first) => context.beside(first),
        None => context,
    });
    // A group makes no progress while its messages wait.
    options.drain_timeouts.stalled += options.delay;
    let stop_timeout = options.stop_timeout();
    let client = ClientDriver::new(Arc::clone(&context), engine, options, pool_config, peers);
    let driver = CutoverDriver::new(client, route, registration);
    Ok(PollLoop { driver, claim, close_guard: CloseGuard { context, running: 0, stop_timeout } })
}

fn standby_client(
    engine: &Arc<dyn Engine>,
    routes: watch::Receiver<Arc<GroupRoute>>,
    options: Options,
) -> StandbyClient {
    // These may refer to the handle, which must not keep itself alive.
    let options = Options { dead_letters: None, on_assignment: None, start_offsets: None, ..options };
    let spec_on = move |cluster| {
        let route = GroupRoute { cluster, ..GroupRoute::clone(&routes.borrow()) };
        consumer_spec(&route, &options, &Mode::of(&options.mode, &route)?).map(TrialSpec::Consumer)
    };
    StandbyClient { engine: Arc::clone(engine), spec_on: Box::new(spec_on) }
}

/// The poll loop of one topic, before it starts. Dropping it stops the subscription.
struct PollLoop {
    driver: CutoverDriver,
    claim: Box<dyn GroupClaim>,
    close_guard: CloseGuard,
}

impl PollLoop {
    fn spawn(self) -> Result<(), SubscribeError> {
        let context = Arc::clone(&self.close_guard.context);
        scheduler::spawn(&context.shared.wakeup, |sleeper| self.run(sleeper))
            .map_err(|source| SubscribeError::Thread { group: context.group.clone(), source })
    }

    async fn run(self, sleeper: Sleeper) {
        // A caller that sees the subscription end may resubscribe immediately, so the registration must be released first.
        // The bindings also drop in this order if the loop panics.
        let (mut close_guard, claim) = (self.close_guard, self.claim);
        close_guard.running = self.driver.run(sleeper).await;
        drop(claim);
        drop(close_guard);
    }
}
