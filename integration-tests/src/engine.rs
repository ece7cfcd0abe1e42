//! Sends through the producer client of an engine, without the rest of the SDK.

use std::sync::{
    Arc,
    mpsc::{Receiver, SyncSender, sync_channel},
};

use zms_sdk::{Message, TopicName};
use zms_sdk_client::engine::{
    BlockRecords, EngineError, Outcome, OversizedBatch, ProducerClient, RecordBlock,
};

/// Enqueues a message in a block of its own, and returns the receiver of its outcome.
///
/// # Errors
/// When the client refuses the message.
pub fn produce(
    producer: &dyn ProducerClient,
    topic: &TopicName,
    message: Message,
) -> Result<Receiver<Outcome>, EngineError> {
    let (sender, receiver) = sync_channel(1);
    let block: Arc<dyn RecordBlock> = Arc::new(OneRecord { records: BlockRecords::One(message), sender });
    producer.produce_block(topic, &block).pop().map_or(Ok(receiver), |(_, error)| Err(error))
}

struct OneRecord {
    records: BlockRecords,
    sender: SyncSender<Outcome>,
}

impl RecordBlock for OneRecord {
    fn records(&self) -> &BlockRecords {
        &self.records
    }

    fn is_recalled(&self) -> bool {
        false
    }

    fn complete(self: Arc<Self>, outcomes: &[(usize, Outcome)]) {
        for (_, outcome) in outcomes {
            // The test may have stopped waiting.
            let _ = self.sender.try_send(outcome.clone());
        }
    }

    fn complete_oversized(self: Arc<Self>, report: (usize, Outcome), _: OversizedBatch) {
        self.complete(&[report]);
    }
}
