//! Sends by topic name. Each method looks up the topic's [`Producer`] and delegates to it.

use std::{io, slice};

use serde::Serialize;
use zms_core::metadata::name::TopicName;

use super::handle::{Inner, Zms};
use crate::{
    message::{Message, Receipt},
    producer::{Demand, Producer, SendError, Sending, may_block},
    routing::ResolveError,
};

impl Zms {
    /// Returns a producer for one topic. It follows the topic when that migrates to another cluster.
    ///
    /// Resolves the topic and fetches its metadata, so that the first send does not wait for either.
    ///
    /// Beyond 100 topics, a topic is only looked up here, and is watched and registered at its first send, which takes a
    /// few milliseconds longer. Until then it costs about a kilobyte, operators do not see this client among its producers,
    /// and [`Producer::cluster`] returns `None`.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// [`ResolveError`] if the topic does not resolve to a cluster within `resolve_timeout`.
    pub async fn producer(&self, topic: &str) -> Result<Producer, ResolveError> {
        self.inner.resolver.open(&TopicName::new(topic)?).await.map(Producer::new)
    }

    /// Sends a message and waits for the broker's acknowledgement. The first send to a topic resolves it.
    ///
    /// See [`Producer::send`] for backpressure and cancel safety.
    ///
    /// # Errors
    /// [`SendError`] says whether the message may have been written, and returns the message if no client accepted it.
    pub async fn send(&self, topic: &str, message: Message) -> Result<Receipt, SendError> {
        match self.producer_for(topic, slice::from_ref(&message)).await {
            Ok(producer) => producer.send(message).await,
            Err(error) => Err(SendError::unresolved(topic, error, message)),
        }
    }

    /// Sends a message and passes the result to `callback`, exactly once.
    ///
    /// Waits for space in the send buffer and, on the first send to a topic, for its route. See [`Producer::send_with`].
    pub async fn send_with(
        &self,
        topic: &str,
        message: Message,
        callback: impl FnOnce(Result<Receipt, SendError>) + Send + 'static,
    ) {
        let resolved =
            self.inner.resolver.resolve_for(topic, slice::from_ref(&message), Demand::Detached).await;
        match resolved.map(Producer::new) {
            Ok(producer) => producer.send_with(message, callback).await,
            Err(error) => {
                self.inner.producers.log_failure(topic, &error);
                callback(Err(SendError::unresolved(topic, error, message)));
            }
        }
    }

    /// Like [`send_with`](Self::send_with), but keeps the message until its topic has a route. Dropping the
    /// future therefore withdraws a send to a topic that does not exist.
    #[doc(hidden)]
    pub async fn send_when_routed(
        &self,
        topic: &str,
        message: Message,
        callback: impl FnOnce(Result<Receipt, SendError>) + Send + 'static,
    ) {
        match self.inner.resolver.await_route(topic).await {
            Ok(()) => self.send_with(topic, message, callback).await,
            Err(error) => callback(Err(SendError::unresolved(topic, error, message))),
        }
    }

    /// Copies a small message into the open block of a busy topic, and later calls `respond` with `caller`
    /// and the result. The bindings try this first, because they must allocate the future of `send_with`.
    ///
    /// # Errors
    /// Returns `caller` if the message has to be sent by itself.
    #[doc(hidden)]
    pub fn stage_for_binding<T: Send + 'static>(
        &self,
        topic: &str,
        message: &mut Message,
        caller: T,
        respond: impl FnOnce(T, Result<Receipt, SendError>) + Send + 'static,
    ) -> Result<(), T> {
        match self.inner.producers.lookup(topic) {
            Some(producer) => producer.stage_with(message, caller, respond),
            None => Err(caller),
        }
    }

    /// Sends a message without waiting and without a result. Drops it if the send buffer is full.
    ///
    /// Until the topic has a route, its messages wait in the send buffer in call order. Up to 1,000 topics can wait at a
    /// time. [`Status::sends`](super::Status::sends) counts the messages that are dropped or fail.
    pub fn send_oneway(&self, topic: &str, message: Message) {
        let Inner { resolver, producers, .. } = &**self.inner;
        match resolver.resolve(topic, Demand::Background).map(Producer::new) {
            Ok(producer) => producer.send_oneway(message),
            Err(ResolveError::NotYet { .. }) => {
                producers.drop_oneway(topic, &"too many topics are waiting for a route");
            }
            Err(error) => producers.drop_oneway(topic, &error),
        }
    }

    /// Sends a message if it can be accepted at once. See [`Producer::try_send`].
    ///
    /// Never waits. If the topic has no route yet, this starts resolving it in the background and returns the message.
    ///
    /// ```
    /// # #[cfg(feature = "testing")]
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// # let sandbox = zms_sdk::testing::Sandbox::start(["a"]).await?;
    /// # sandbox.topic("orders", 1, "a").await?;
    /// # let zms = sandbox.connect().await?;
    /// use zms_sdk::{Message, SendError};
    ///
    /// # zms.producer("orders").await?;
    /// match zms.try_send("orders", Message::new("paid").key("order-42")) {
    ///     Ok(sending) => assert_eq!(sending.await?.topic.as_str(), "orders"),
    ///     Err(error @ SendError::BufferFull { .. }) => {
    ///         println!("{error}");
    ///         let _message = error.into_message();
    ///     }
    ///     Err(error) => println!("{error}"),
    /// }
    /// # Ok::<_, Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of [`Producer::try_send`], and [`SendError::Unresolved`] with [`ResolveError::NotYet`] while the topic is
    /// being resolved.
    pub fn try_send(&self, topic: &str, message: Message) -> Result<Sending, SendError> {
        if let Some(producer) = self.inner.producers.lookup(topic) {
            return producer.try_send(message);
        }
        // Starts the lookup. The message is not held: the caller may drop the result, and the topic may not exist.
        let lookup = self.inner.resolver.resolve(topic, Demand::Background);
        let source = lookup.err().unwrap_or_else(|| ResolveError::NotYet { topic: topic.to_owned() });
        Err(SendError::unresolved(topic, source, message))
    }

    /// Sends messages in order and returns one result for each, in the same order. See [`Producer::send_batch`].
    ///
    /// ```
    /// # #[cfg(feature = "testing")]
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// # let sandbox = zms_sdk::testing::Sandbox::start(["a"]).await?;
    /// # sandbox.topic("orders", 1, "a").await?;
    /// # let zms = sandbox.connect().await?;
    /// use zms_sdk::Message;
    ///
    /// let messages = vec![Message::new("one").key("k"), Message::new("two").key("k")];
    /// let results = zms.send_batch("orders", messages).await;
    /// assert_eq!(results.len(), 2);
    /// assert!(results.iter().all(|result| result.is_ok()));
    /// # Ok::<_, Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    #[must_use = "each message can fail by itself, and only its result says so"]
    pub async fn send_batch(&self, topic: &str, messages: Vec<Message>) -> Vec<Result<Receipt, SendError>> {
        match self.producer_for(topic, &messages).await {
            Ok(producer) => producer.send_batch(messages).await,
            Err(error) => {
                let unresolved = |message| Err(SendError::unresolved(topic, error.clone(), message));
                messages.into_iter().map(unresolved).collect()
            }
        }
    }

    /// Sends `value` as JSON. See [`Producer::send_json`].
    ///
    /// ```
    /// # #[cfg(feature = "testing")]
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// # let sandbox = zms_sdk::testing::Sandbox::start(["a"]).await?;
    /// # sandbox.topic("orders", 1, "a").await?;
    /// # let zms = sandbox.connect().await?;
    /// use zms_sdk::Message;
    ///
    /// // Anything that implements `serde::Serialize`.
    /// let order = std::collections::BTreeMap::from([("id", 42), ("cents", 1999)]);
    /// let receipt = zms.send_json("orders", Message::default().key("order-42"), &order).await?;
    /// assert_eq!(receipt.offset, Some(0));
    /// # Ok::<_, Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of [`Producer::send_json`].
    pub async fn send_json<T: Serialize + Sync + ?Sized>(
        &self,
        topic: &str,
        message: Message,
        value: &T,
    ) -> Result<Receipt, SendError> {
        match self.producer_for(topic, slice::from_ref(&message)).await {
            Ok(producer) => producer.send_json(message, value).await,
            Err(error) => Err(SendError::unresolved(topic, error, message)),
        }
    }

    /// Sends a message whose payload `write` serializes. See [`Producer::send_written`].
    ///
    /// # Errors
    /// Those of [`Producer::send_written`].
    pub async fn send_written(
        &self,
        topic: &str,
        message: Message,
        write: impl FnMut(&mut dyn io::Write) -> io::Result<()> + Send,
    ) -> Result<Receipt, SendError> {
        match self.producer_for(topic, slice::from_ref(&message)).await {
            Ok(producer) => producer.send_written(message, write).await,
            Err(error) => Err(SendError::unresolved(topic, error, message)),
        }
    }

    /// Sends a message and blocks the thread until it is acknowledged. See [`Producer::send_blocking`].
    ///
    /// ```
    /// # #[cfg(feature = "testing")]
    /// # tokio::runtime::Runtime::new().unwrap().block_on(async {
    /// # let sandbox = zms_sdk::testing::Sandbox::start(["a"]).await?;
    /// # sandbox.topic("orders", 1, "a").await?;
    /// # let zms = sandbox.connect().await?;
    /// use zms_sdk::{Message, SendError};
    ///
    /// let service = zms.clone();
    /// let thread = std::thread::spawn(move || service.send_blocking("orders", Message::new("paid")));
    /// # while !thread.is_finished() {
    /// #     tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    /// # }
    /// assert!(thread.join().unwrap().is_ok());
    ///
    /// // It fails on a thread of an async runtime.
    /// let refused = zms.send_blocking("orders", Message::new("paid"));
    /// assert!(matches!(refused, Err(SendError::AsyncThread { .. })));
    /// # Ok::<_, Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// Those of [`Producer::send_blocking`].
    pub fn send_blocking(&self, topic: &str, message: Message) -> Result<Receipt, SendError> {
        let message = may_block(topic, message)?;
        match self.inner.resolver.resolve_blocking(topic, slice::from_ref(&message)).map(Producer::new) {
            Ok(producer) => producer.send_blocking(message),
            Err(error) => Err(SendError::unresolved(topic, error, message)),
        }
    }

    /// Returns the producer for a send whose caller awaits the result.
    async fn producer_for(&self, topic: &str, messages: &[Message]) -> Result<Producer, ResolveError> {
        self.inner.resolver.resolve_for(topic, messages, Demand::Awaited).await.map(Producer::new)
    }
}
