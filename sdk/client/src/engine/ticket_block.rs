//! Presents a message and its [`Ticket`] as a block, for callers of the engine interface.

use std::{any::Any, sync::Arc};

use parking_lot::Mutex;
use zms_core::metadata::name::TopicName;

use super::{
    block::{BlockRecords, RecordBlock},
    producer::{Completion, Outcome, ProducerClient, Refused, Ticket},
};
use crate::message::Message;

pub(crate) struct TicketBlock {
    records: BlockRecords,
    /// `None` once the record has been reported or taken back.
    ticket: Mutex<Option<Ticket>>,
}

impl TicketBlock {
    /// Implements [`ProducerClient::produce`] for a client that takes blocks.
    #[expect(clippy::result_large_err, reason = "the refused message goes back to its owner")]
    pub(crate) fn produce(
        client: &dyn ProducerClient,
        topic: &TopicName,
        message: Message,
        ticket: Ticket,
    ) -> Result<(), Refused> {
        let block: Arc<dyn RecordBlock> =
            Arc::new(Self { records: BlockRecords::One(message), ticket: Mutex::new(Some(ticket)) });
        let Some((_, error)) = client.produce_block(topic, &block).pop() else { return Ok(()) };
        // A concurrent recall may have taken the record.
        let Some((message, ticket)) = Self::take(&*block, &|_| true) else { return Ok(()) };
        Err(Refused { error, message, ticket })
    }

    /// Takes the record out of `block` if it has a ticket that matches `wanted`.
    pub(crate) fn take(
        block: &dyn RecordBlock,
        wanted: &dyn Fn(&dyn Completion) -> bool,
    ) -> Option<(Message, Ticket)> {
        let block = (block as &dyn Any).downcast_ref::<Self>()?;
        let ticket = block.ticket.lock().take_if(|ticket| ticket.completion().is_some_and(wanted))?;
        Some((block.records.message(0), ticket))
    }
}

impl RecordBlock for TicketBlock {
    fn records(&self) -> &BlockRecords {
        &self.records
    }

    fn is_recalled(&self) -> bool {
        self.ticket.lock().is_none()
    }

    fn complete(self: Arc<Self>, outcomes: &[(usize, Outcome)]) {
        let ticket = self.ticket.lock().take();
        // The message is freed first, because completing the ticket releases its share of the send buffer.
        drop(self);
        if let Some((ticket, (_, outcome))) = ticket.zip(outcomes.first()) {
            ticket.complete(outcome.clone());
        }
    }
}
