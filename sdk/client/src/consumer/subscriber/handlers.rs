//! Starts a subscription whose handlers borrow the service's state.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use futures_util::future::BoxFuture;

use super::{Starting, Subscriber};
use crate::consumer::{
    handler::{
        batch::{Batch, IntoOutcomes},
        decode::Decode,
        delivery::Delivery,
        outcome::{HandlerFuture, IntoOutcome, Outcome},
    },
    status::error::SubscribeError,
    worker::{
        handlers::{AsyncHandler, call_async},
        outcome_processor::HandlerResult,
        run::WorkerRun,
    },
};

/// Builder for a subscription whose handlers borrow a state of type `S`. [`Subscriber::state`] creates it.
///
/// A handler is an async function or closure of `&S`, a [message type](Decode) and the [`Delivery`]. A
/// closure must capture nothing, so put whatever it needs into the state. Calls run concurrently, so a state
/// that changes needs a lock.
///
/// ```no_run
/// use zms_sdk::{Delivery, Json};
///
/// struct Ledger;
///
/// #[derive(serde::Deserialize)]
/// struct Order {
///     id: u64,
/// }
///
/// async fn bill(ledger: &Ledger, order: Json<Order>, delivery: Delivery) -> std::io::Result<()> {
///     println!("order {} at offset {}", order.id, delivery.offset());
///     Ok(())
/// }
///
/// # async fn subscribe(zms: &zms_sdk::Zms) -> Result<zms_sdk::Subscription, zms_sdk::SubscribeError> {
/// zms.subscribe("billing")
///     .state(Ledger)
///     .on("orders", bill)
///     .on("refunds", async |ledger, cents: Json<u64>, _| println!("refund of {}", *cents))
///     .start()
///     .await
/// # }
/// ```
#[must_use = "the subscription runs only once it is started"]
pub struct Handlers<S> {
    subscriber: Subscriber,
    state: Arc<S>,
    by_topic: Vec<(String, Erased<S>)>,
}

/// A handler for one message of [`Handlers`]. It is implemented for every fitting async function or closure.
// Stable Rust cannot require the future of an `AsyncFn` to be `Send`, so this names it through `Fn`.
pub trait Handler<'a, S: 'a, T>: Fn(&'a S, T, Delivery) -> Self::Future + Send + Sync + 'static {
    /// The future of one call.
    type Future: Future<Output: IntoOutcome> + Send + 'a;
}

impl<'a, S: 'a, T, H, F> Handler<'a, S, T> for H
where
    H: Fn(&'a S, T, Delivery) -> F + Send + Sync + 'static,
    F: HandlerFuture<Output: IntoOutcome> + Send + 'a,
{
    type Future = F;
}

/// Like [`Handler`], for [`Handlers::handle_batch`].
pub trait BatchHandler<'a, S: 'a>: Fn(&'a S, Batch) -> Self::Future + Send + Sync + 'static {
    /// The future of one call.
    type Future: Future<Output: IntoOutcomes> + Send + 'a;
}

impl<'a, S: 'a, H, F> BatchHandler<'a, S> for H
where
    H: Fn(&'a S, Batch) -> F + Send + Sync + 'static,
    F: HandlerFuture<Output: IntoOutcomes> + Send + 'a,
{
    type Future = F;
}

/// A handler together with the decoder of its message type.
type Erased<S> = Box<dyn for<'a> Fn(&'a S, Delivery) -> BoxFuture<'a, HandlerResult> + Send + Sync>;

impl Subscriber {
    /// Gives the subscription a state that its handlers borrow. Set all other options first. Pass an `Arc` to
    /// share the state with the rest of the service.
    pub fn state<S: Send + Sync + 'static>(self, state: impl Into<Arc<S>>) -> Handlers<S> {
        Handlers { subscriber: self, state: state.into(), by_topic: Vec::new() }
    }
}

impl<S: Send + Sync + 'static> Handlers<S> {
    /// Sets the handler of one topic, and adds that to the subscription's [topics](Subscriber::topics).
    pub fn on<T: Decode, O, H>(mut self, topic: impl Into<String>, handler: H) -> Self
    where
        H: AsyncFn(&S, T, Delivery) -> O, // The arguments are the state, the message and the delivery.
        H: for<'a> Handler<'a, S, T>,     // Move what a closure captures into the `state`.
    {
        self.by_topic.push((topic.into(), erase(handler)));
        self
    }

    /// Starts the subscription with the handlers of [`on`](Self::on).
    ///
    /// # Errors
    /// See [`Subscriber::handle`]. Also fails if there is no handler, if a topic has two, or if the setting
    /// `topics` names other topics.
    pub fn start(self) -> Starting {
        let Self { mut subscriber, state, by_topic } = self;
        let mut topics: Vec<String> = by_topic.iter().map(|(topic, _)| topic.clone()).collect();
        let fault = check_topics(&topics, &subscriber.options.topics).err();
        topics.sort();
        topics.dedup();
        subscriber.options.topics = topics;
        subscriber
            .start_checked(fault, Dispatch { state, by_topic: by_topic.into_iter().collect(), others: None })
    }

    /// Starts the subscription with one handler for all of its topics.
    ///
    /// # Errors
    /// See [`Subscriber::handle`]. Also fails after [`on`](Self::on).
    pub fn handle<T: Decode, O, H>(self, handler: H) -> Starting
    where
        H: AsyncFn(&S, T, Delivery) -> O, // The arguments are the state, the message and the delivery.
        H: for<'a> Handler<'a, S, T>,     // Move what a closure captures into the `state`.
    {
        let fault = (!self.by_topic.is_empty()).then(|| MIXED.to_owned());
        let dispatch =
            Dispatch { state: self.state, by_topic: BTreeMap::new(), others: Some(erase(handler)) };
        self.subscriber.start_checked(fault, dispatch)
    }

    /// Like [`Subscriber::handle_batch`], with a handler that also takes the state.
    ///
    /// # Errors
    /// See [`Subscriber::handle_batch`]. Also fails after [`on`](Self::on).
    pub fn handle_batch<O, H>(self, max: usize, handler: H) -> Starting
    where
        H: AsyncFn(&S, Batch) -> O,     // The arguments are the state and the batch.
        H: for<'a> BatchHandler<'a, S>, // Move what a closure captures into the `state`.
    {
        if self.by_topic.is_empty() {
            start_batches(self.subscriber, self.state, max, handler)
        } else {
            self.subscriber.refuse(MIXED.to_owned())
        }
    }
}

const MIXED: &str =
    "a subscription has either a handler for each topic or one for all; call `start` after `on`";

impl Subscriber {
    fn start_checked(self, fault: Option<String>, handler: impl AsyncHandler) -> Starting {
        match fault {
            Some(reason) => self.refuse(reason),
            None => self.start_tasks(None, handler),
        }
    }

    /// Fails the start. Only the binding knows the group's name.
    fn refuse(mut self, reason: String) -> Starting {
        Box::pin(async move {
            let group = self.pending.resolve(&mut self.options).await?.group;
            Err(SubscribeError::Option { group, reason })
        })
    }
}

impl<S> fmt::Debug for Handlers<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topics: Vec<_> = self.by_topic.iter().map(|(topic, _)| topic).collect();
        f.debug_struct("Handlers").field("topics", &topics).finish_non_exhaustive()
    }
}

fn check_topics(handled: &[String], configured: &[String]) -> Result<(), String> {
    let distinct = BTreeSet::from_iter(handled);
    if handled.is_empty() {
        Err("the subscription has no handler; add one with `on`".to_owned())
    } else if distinct.len() < handled.len() {
        Err(format!("a topic has two handlers: {}", handled.join(",")))
    } else if !configured.is_empty() && BTreeSet::from_iter(configured) != distinct {
        Err(format!("`topics` is {}, but the handlers are for {}", configured.join(","), handled.join(",")))
    } else {
        Ok(())
    }
}

fn erase<S, T: Decode>(handler: impl for<'a> Handler<'a, S, T>) -> Erased<S> {
    Box::new(move |state, delivery| match T::decode(&delivery) {
        Ok(message) => {
            let call = handler(state, message, delivery);
            Box::pin(async move { call.await.into_outcome() })
        }
        Err(error) => Box::pin(async move { (error.into(), None) }),
    })
}

fn start_batches<S: Send + Sync + 'static>(
    subscriber: Subscriber,
    state: Arc<S>,
    max: usize,
    handler: impl for<'a> BatchHandler<'a, S>,
) -> Starting {
    let shared = Arc::new((state, handler));
    subscriber.handle_batch(max, move |batch| {
        let shared = Arc::clone(&shared);
        async move {
            let (state, handler) = &*shared;
            handler(state, batch).await.into_outcomes()
        }
    })
}

/// Calls the handler of each message's topic.
struct Dispatch<S> {
    state: Arc<S>,
    by_topic: BTreeMap<String, Erased<S>>,
    others: Option<Erased<S>>,
}

/// The result of an [`Erased`] handler.
struct Ended(HandlerResult);

impl IntoOutcome for Ended {
    fn into_outcome(self) -> HandlerResult {
        self.0
    }
}

impl<S: Send + Sync + 'static> AsyncHandler for Dispatch<S> {
    async fn handle(&self, run: &mut WorkerRun) {
        while let Some(delivery) = run.next() {
            call_async(run, delivery, |delivery| self.call(delivery)).await;
        }
    }
}

impl<S> Dispatch<S> {
    async fn call(&self, delivery: Delivery) -> Ended {
        Ended(match self.by_topic.get(delivery.topic().as_str()).or(self.others.as_ref()) {
            Some(handler) => handler(&self.state, delivery).await,
            // Another program has written to the group's retry topic.
            None => (Outcome::Permanent(format!("topic {} has no handler", delivery.topic())), None),
        })
    }
}
