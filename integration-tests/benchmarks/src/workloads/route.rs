//! The route lookup that every send starts with.

use std::hint::black_box;

use super::{AbsoluteGoal, Metric, TopicSetup, Workload};
use crate::{
    Failure, allocations,
    job::Job,
    shape::Flag,
    statistics::Goal,
    stopwatch::{Sample, Stopwatch},
};

pub(super) const WORKLOAD: Workload = Workload {
    name: "route",
    what: "a producer looks up its topic's current cluster, as every send does",
    metric: Metric::Rate,
    stage: TopicSetup::Fresh { partitions: 1 },
    unsupported: Flag::ALL,
    messages: 20_000_000,
    mock_limit: u64::MAX,
    settings: &[],
    profile: "durable",
    note: None,
    ours,
    standards: &[
        AbsoluteGoal { name: "ns_per_lookup", of: Sample::wall_ns, goal: Goal::AtMost(20.0) },
        AbsoluteGoal { name: "allocations", of: Sample::allocations, goal: Goal::AtMost(0.0) },
    ],
    incumbents: &[],
};

fn ours(job: &Job) -> Result<Sample, Failure> {
    let runtime = super::runtime()?;
    let (zms, producer) = runtime.block_on(async {
        let zms = super::connect(job).await?;
        let producer = zms.producer(&job.topic).await?;
        Ok::<_, Failure>((zms, producer))
    })?;
    let watch = Stopwatch::start();
    let ((), allocations) = allocations::during(|| {
        for _ in 0..job.messages {
            black_box(black_box(&producer).cluster());
        }
    });
    let sample = watch.stop(job.messages).with_allocations(allocations);
    runtime.block_on(zms.close(super::CLOSE_TIMEOUT))?;
    Ok(sample)
}
