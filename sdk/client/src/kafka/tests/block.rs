//! A block whose reports go to a closure of the test.

use std::{any::Any, sync::Arc};

use parking_lot::Mutex;

use super::topic;
use crate::{
    engine::{BlockRecords, EngineError, Outcome, OversizedBatch, ProducerClient, RecordBlock},
    message::Message,
};

pub(super) struct TestBlock {
    records: BlockRecords,
    report: Box<dyn Fn(usize, Outcome) + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Reported,
    Recalled,
}

impl TestBlock {
    /// `report` gets the index and the outcome of each record.
    pub(super) fn shared(
        records: BlockRecords,
        report: impl Fn(usize, Outcome) + Send + Sync + 'static,
    ) -> Arc<dyn RecordBlock> {
        Arc::new(Self { records, report: Box::new(report), state: Mutex::new(State::Waiting) })
    }

    /// Takes back the matching blocks that have had no report, as the SDK does, and returns their records.
    pub(super) fn recall(producer: &dyn ProducerClient, wanted: impl Fn(&Message) -> bool) -> Vec<Message> {
        let mut recalled = Vec::new();
        for block in producer.recall_blocks(&|block| wanted(&block.records().message(0))) {
            let block: &Self = (&*block as &dyn Any).downcast_ref().expect("the test has made every block");
            let mut state = block.state.lock();
            if *state == State::Waiting {
                *state = State::Recalled;
                recalled.extend((0..block.records.len()).map(|index| block.records.message(index)));
            }
        }
        recalled
    }
}

impl RecordBlock for TestBlock {
    fn records(&self) -> &BlockRecords {
        &self.records
    }

    fn is_recalled(&self) -> bool {
        *self.state.lock() == State::Recalled
    }

    fn complete(self: Arc<Self>, outcomes: &[(usize, Outcome)]) {
        {
            let mut state = self.state.lock();
            if *state == State::Recalled {
                return;
            }
            *state = State::Reported;
        }
        for (index, outcome) in outcomes {
            (self.report)(*index, outcome.clone());
        }
    }

    fn complete_oversized(self: Arc<Self>, report: (usize, Outcome), _: OversizedBatch) {
        self.complete(&[report]);
    }
}

/// Enqueues a message in a block of its own. A message that is refused gets no report.
pub(super) fn produce(
    producer: &dyn ProducerClient,
    name: &str,
    message: Message,
    report: impl Fn(Outcome) + Send + Sync + 'static,
) -> Result<(), EngineError> {
    let block = TestBlock::shared(BlockRecords::One(message), move |_, outcome| report(outcome));
    producer.produce_block(&topic(name), &block).pop().map_or(Ok(()), |(_, error)| Err(error))
}
