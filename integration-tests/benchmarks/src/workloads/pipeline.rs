//! Copies a filled topic to another one, with an id for each output. Both sides commit an input only after
//! its output is acknowledged, and keep the order.
//!
//! The clock runs from the first input to the last acknowledgement.

use std::sync::{Arc, OnceLock};

use rdkafka::{
    Message as _,
    consumer::{BaseConsumer, CommitMode, Consumer},
    message::{Header, OwnedHeaders},
    producer::{BaseRecord, ThreadedProducer},
};
use zms_sdk::{Delivery, Message};

use super::{Incumbent, Metric, TopicSetup, Workload, produce::Reports, tally::Tally};
use crate::{
    Failure,
    job::Job,
    settings,
    shape::Flag,
    statistics::Goal,
    stopwatch::{Sample, Stopwatch},
};

/// The inputs between two commits of the loop. It waits for the acknowledgements once for so many.
const LOOP_BATCH: u64 = 10_000;

pub(super) const WORKLOAD: Workload = Workload {
    name: "pipeline",
    what: "100-byte messages with keys from 8 partitions to 8 others, each with an id, and committed after its output",
    metric: Metric::Rate,
    stage: TopicSetup::Piped { partitions: 8, keys: Some(10_000) },
    unsupported: &[Flag::HandlerTime],
    messages: 1_000_000,
    mock_limit: 100_000,
    settings: &[("consumer", settings::CONSUMER), ("producer", settings::PRODUCER)],
    profile: "durable",
    note: None,
    ours,
    standards: &[],
    incumbents: &[Incumbent {
        name: "loop",
        what: "rdkafka: sends the outputs of 10,000 inputs, waits for their acknowledgements, and commits",
        goal: Goal::AtLeast(2.0),
        cpu_goal: None,
        prepare: None,
        measure: careful_loop,
    }],
};

fn output_of(job: &Job) -> Result<String, Failure> {
    Ok(job.output.clone().ok_or("the job has no output topic")?)
}

fn ours(job: &Job) -> Result<Sample, Failure> {
    super::runtime()?.block_on(async {
        let zms = super::connect(job).await?;
        let state = Arc::new((output_of(job)?, OnceLock::new()));
        zms.producer(&state.0).await?;
        let handlers =
            super::subscriber(&zms, job).state::<(String, OnceLock<Stopwatch>)>(Arc::clone(&state));
        let copying = handlers.handle(async |(output, watch), (): (), input: Delivery| {
            watch.get_or_init(Stopwatch::start);
            input.send(output, Message::from(&input));
        });
        copying.await?.caught_up().await?;
        let sample = state.1.get().ok_or("there was nothing to handle")?.stop(job.messages);
        zms.close(super::CLOSE_TIMEOUT).await?;
        Ok(sample)
    })
}

fn careful_loop(job: &Job) -> Result<Sample, Failure> {
    let (output, tally) = (output_of(job)?, Arc::new(Tally::default()));
    let producer: ThreadedProducer<_> =
        settings::producer(job, settings::PRODUCER).create_with_context(Reports(Arc::clone(&tally)))?;
    let consumer: BaseConsumer = settings::consumer(job).set("enable.auto.commit", "false").create()?;
    consumer.subscribe(&[&job.topic])?;
    let (mut watch, mut left) = (None, job.messages);
    while left > 0 {
        let batch = left.min(LOOP_BATCH);
        tally.expect(batch);
        for _ in 0..batch {
            let input = consumer.iter().next().ok_or("the consumer has ended")??;
            watch.get_or_insert_with(Stopwatch::start);
            let id = format!("{}-{}-{}-0", job.group, input.partition(), input.offset());
            let mut record = BaseRecord::to(&output)
                .headers(OwnedHeaders::new_with_capacity(1).insert(Header { key: "id", value: Some(&id) }));
            (record.key, record.payload) = (input.key(), input.payload());
            producer.send(record).map_err(|(error, _)| error)?;
        }
        tally.wait()?;
        consumer.commit_consumer_state(CommitMode::Async)?;
        left -= batch;
    }
    Ok(watch.ok_or("there was nothing to handle")?.stop(job.messages))
}
