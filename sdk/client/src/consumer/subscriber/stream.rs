//! Starts a subscription as a stream.

use std::{sync::Arc, time::Duration};

use super::{Subscriber, startup::start};
use crate::consumer::{
    status::error::{Fault, SubscribeError},
    subscription::Subscription,
    worker::{
        lanes::BatchSize,
        stream::{DeliveryStream, shared::StreamShared},
    },
};

/// How long the application has to shut down a subscription whose stream it has dropped.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

impl Subscriber {
    /// Starts the subscription, and returns it with a stream of its messages. Dropping the stream without a
    /// shutdown ends the subscription with [`Fault::StreamDropped`].
    ///
    /// Each message must be [acknowledged](crate::consumer::PendingDelivery::ack). The application can hold as many as
    /// the [buffer limits](Self::max_buffered_messages) allow, and acknowledge them in any order. It also decides how
    /// many to process at once, so [`workers`](Self::workers) and [`adaptive`](Self::adaptive) have no effect.
    ///
    /// | [`ordering`](Self::ordering) | The stream yields | While a failed message waits for its retry |
    /// |---|---|---|
    /// | `Partition` | a partition's messages in offset order, without waiting for acknowledgements | its partition yields nothing, and then continues with the retry |
    /// | `Key` | a key's next message once the previous one is done | its key yields nothing |
    /// | `Unordered` | any message | all others continue |
    ///
    /// Limit the time for which you hold deliveries while you wait for more, as [`DeliveryStream::chunks`]
    /// does. A migration yields no message from the target until the source's last ones are acknowledged. A
    /// chunk also never fills if it exceeds the number of keys in key order, or its partitions' share of the
    /// buffer. After another adapter, as in `orders.map(..).chunks(100)`, the method is that of `futures`,
    /// which has no time limit. `ready_chunks`, and `chunks_timeout` of `tokio-stream`, are safe.
    ///
    /// ```no_run
    /// use futures_util::StreamExt;
    ///
    /// # async fn run(zms: zms_sdk::Zms) -> Result<(), Box<dyn std::error::Error>> {
    /// let (subscription, mut orders) = zms.subscribe("billing").stream().await?;
    /// while let Some(order) = orders.next().await {
    ///     println!("offset {}", order.offset());
    ///     order.ack();
    /// }
    /// subscription.ended().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`handle`](Self::handle).
    pub async fn stream(mut self) -> Result<(Subscription, DeliveryStream), SubscribeError> {
        let binding = self.pending.resolve(&mut self.options).await?;
        let group = binding.group.clone();
        let (shared, timeout) = (Arc::new(StreamShared::default()), self.options.timeout);
        let subscription = start(binding, self.options.for_stream(), BatchSize::One, shared.runner())?;
        let stream = DeliveryStream::new(Arc::clone(&shared), timeout);
        let watched = Arc::clone(&shared);
        let stopping = subscription.stop_after(async move {
            watched.enforce_timeout(timeout).await;
            tokio::time::sleep(SHUTDOWN_GRACE).await;
            Fault::StreamDropped { group }
        });
        crate::util::runtime::background().spawn(async move {
            stopping.await;
            shared.end();
        });
        Ok((subscription, stream))
    }
}
