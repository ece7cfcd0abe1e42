//! The workloads, with their incumbents and goals.

mod bindings;
mod consume;
mod fill;
pub(crate) mod java;
mod load;
mod payload;
mod pipeline;
mod produce;
mod produce_service;
mod schedule;
mod service;
pub(crate) mod tally;
mod waits;

use std::time::Duration;

use zms_sdk::{Subscriber, Zms, producer::ProducerOptions};

use crate::{
    Failure,
    job::Job,
    settings::{self, Settings},
    shape::Flag,
    statistics::Goal,
    stopwatch::Sample,
};

pub(crate) use fill::fill;

/// Everything that can be measured.
pub(crate) const ALL: &[Workload] = &[
    service::AT_100,
    service::AT_1K,
    service::AT_10K,
    service::ONE_CALLER,
    service::SIXTEEN_CALLERS,
    service::WAITING,
    produce::SMALL,
    produce::AWAITED,
    produce_service::WORKLOAD,
    produce::KIB,
    produce::LARGE,
    consume::BY_PARTITION,
    consume::BY_KEY,
    waits::WORKLOAD,
    pipeline::WORKLOAD,
    bindings::GO_SERVICE,
    bindings::GO_PRODUCE,
    bindings::GO_CONSUME,
    bindings::GO_CONSUME_BATCHES,
    bindings::GO_CALLER,
    bindings::PYTHON_SERVICE,
    bindings::PYTHON_PRODUCE,
    bindings::PYTHON_CONSUME,
    bindings::ASYNCIO_SERVICE,
    bindings::ASYNCIO_PRODUCE,
    bindings::ASYNCIO_CONSUME,
    bindings::ASYNCIO_CALLER,
];

/// The name of our side.
pub(crate) const OURS: &str = "ours";

/// Runs a job in this process.
pub(crate) type Measure = fn(&Job) -> Result<Sample, Failure>;

/// Fetches and builds what a side needs.
pub(crate) type Prepare = fn(&Preparation) -> Result<(), Failure>;

/// A workload.
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    /// The description for `list`.
    pub(crate) what: &'static str,
    /// The metric that sides are compared by.
    pub(crate) metric: Metric,
    pub(crate) stage: TopicSetup,
    /// The flags that some side cannot honour, or that would defeat the comparison.
    pub(crate) unsupported: &'static [Flag],
    /// The default number of messages per measurement.
    pub(crate) messages: u64,
    /// The most messages that the mock cluster can hold.
    pub(crate) mock_limit: u64,
    /// The librdkafka settings of both sides, by role.
    pub(crate) settings: &'static [(&'static str, Settings)],
    /// The SDK's producer profile with these settings.
    pub(crate) profile: &'static str,
    /// Returns an extra line for the heading, given the number of messages.
    pub(crate) note: Option<fn(u64) -> String>,
    pub(crate) ours: Measure,
    /// Our side's absolute goals.
    pub(crate) standards: &'static [AbsoluteGoal],
    pub(crate) incumbents: &'static [Incumbent],
}

/// The topic that a workload needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TopicSetup {
    /// A new, empty topic for each measurement.
    Fresh { partitions: i32 },
    /// One topic that all measurements read, filled before the first one.
    Filled {
        partitions: i32,
        /// The number of distinct keys, or `None` for messages without a key.
        keys: Option<u64>,
    },
    /// Like `Filled`, and each measurement also gets an empty topic for its outputs.
    Piped { partitions: i32, keys: Option<u64> },
}

/// A client that a service would use instead of the SDK.
pub(crate) struct Incumbent {
    pub(crate) name: &'static str,
    /// The description for `list`.
    pub(crate) what: &'static str,
    /// The goal for our figure divided by the incumbent's.
    pub(crate) goal: Goal,
    /// The goal for our CPU time per message divided by the incumbent's.
    pub(crate) cpu_goal: Option<Goal>,
    /// Fetches its dependencies, or fails if it cannot be measured here.
    pub(crate) prepare: Option<Prepare>,
    pub(crate) measure: Measure,
}

/// The SDK in another build of this program, for measuring the effect of a change.
pub(crate) const EARLIER: Incumbent = Incumbent {
    name: "earlier",
    what: "the SDK in the other build",
    goal: Goal::AtLeast(0.0),
    cpu_goal: None,
    prepare: None,
    measure: |_| Err("the other build measures that".into()),
};

/// The information available before the first measurement.
pub(crate) struct Preparation {
    /// Whether the cluster is librdkafka's mock.
    pub(crate) mock: bool,
}

/// An absolute goal for one of our figures.
pub(crate) struct AbsoluteGoal {
    pub(crate) name: &'static str,
    pub(crate) of: fn(&Sample) -> f64,
    pub(crate) goal: Goal,
}

/// The metric that sides are compared by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Metric {
    /// Messages per second.
    Rate,
    /// The median latency of single messages.
    Latency,
}

impl Metric {
    /// Returns the figure to compare. Its unit does not matter, since only ratios are used.
    pub(crate) fn of(self, sample: &Sample) -> f64 {
        match self {
            Self::Rate => sample.rate(),
            Self::Latency => sample.latency.map_or(f64::NAN, |latency| latency.p50.as_secs_f64()),
        }
    }
}

impl Workload {
    pub(crate) fn named(name: &str) -> Result<&'static Self, Failure> {
        ALL.iter()
            .find(|work| work.name == name)
            .ok_or_else(|| format!("no workload is named {name}; `bench list` shows them").into())
    }

    /// Returns the function that measures `side`.
    pub(crate) fn measure(&self, side: &str) -> Result<Measure, Failure> {
        if side == OURS {
            return Ok(self.ours);
        }
        let incumbent = self.incumbents.iter().find(|incumbent| incumbent.name == side);
        Ok(incumbent.ok_or_else(|| format!("{} has no incumbent {side}", self.name))?.measure)
    }

    /// Returns the number of messages per measurement.
    pub(crate) fn messages(&self, wanted: Option<u64>, mock: bool) -> Result<u64, Failure> {
        match wanted {
            Some(wanted) if mock && wanted > self.mock_limit => {
                let limit = self.mock_limit;
                Err(format!("{} against the mock cluster is limited to {limit} messages", self.name).into())
            }
            Some(wanted) => Ok(wanted),
            None if mock => Ok(self.messages.min(self.mock_limit)),
            None => Ok(self.messages),
        }
    }
}

/// The timeout for closing our handle after a measurement.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Builds the same runtime as `#[tokio::main]`, for either side.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    Ok(tokio::runtime::Builder::new_multi_thread().enable_all().build()?)
}

/// Connects our handle.
async fn connect(job: &Job) -> Result<Zms, Failure> {
    let registry = job.registry.as_deref().ok_or("our side needs a registry")?;
    let default = ProducerOptions::new();
    let options = match job.buffer {
        Some(bytes) => default.buffer(bytes),
        None => default,
    };
    Ok(Zms::builder().zookeeper(registry).without_snapshot().producer(options).connect().await?)
}

/// Returns our subscriber.
fn subscriber(zms: &Zms, job: &Job) -> Subscriber {
    let settings = settings::of_subscribers(job.mock);
    settings.iter().fold(zms.subscribe(&job.group), |with, (name, value)| with.property(*name, *value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_and_sides_are_found_by_name() {
        for work in ALL {
            let found = Workload::named(work.name).unwrap();
            for incumbent in work.incumbents {
                assert!(found.measure(incumbent.name).is_ok(), "{} {}", work.name, incumbent.name);
            }
            assert!(found.measure("nobody").is_err());
        }
        assert!(Workload::named("nothing").is_err());
    }

    #[test]
    fn message_count_is_limited_for_the_mock() {
        let work = Workload::named("consume").unwrap();
        assert!(work.mock_limit < work.messages);
        assert_eq!(work.messages(None, false).unwrap(), work.messages);
        assert_eq!(work.messages(None, true).unwrap(), work.mock_limit);
        assert_eq!(work.messages(Some(3), true).unwrap(), 3);
        assert!(work.messages(Some(work.mock_limit + 1), true).is_err());
    }
}
