//! The description of one measurement, which the runner passes to a child process.

use std::time::Duration;

use serde_json::{Value, json};

use crate::Failure;

/// The parameters of one measurement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    /// The workload's name.
    pub(crate) work: String,
    /// The side's name: `ours`, or an incumbent.
    pub(crate) side: String,
    /// Bootstrap servers of the cluster.
    pub(crate) bootstrap: String,
    /// Connect string of the registry that knows the topic and the group.
    pub(crate) registry: Option<String>,
    /// The topic, which exists and is empty or holds exactly `messages`.
    pub(crate) topic: String,
    /// An empty topic, if the workload has outputs.
    pub(crate) output: Option<String>,
    /// A new group.
    pub(crate) group: String,
    /// Messages to measure.
    pub(crate) messages: u64,
    /// Whether the cluster is librdkafka's mock.
    pub(crate) mock: bool,
    /// Overrides the size of the SDK's send buffer, in bytes.
    pub(crate) buffer: Option<usize>,
    /// Overrides the producers' `compression.type`.
    pub(crate) compression: Option<String>,
    /// Overrides the time that the handler takes.
    pub(crate) handler_time: Option<Duration>,
}

impl Job {
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "work": self.work,
            "side": self.side,
            "bootstrap": self.bootstrap,
            "registry": self.registry,
            "topic": self.topic,
            "output": self.output,
            "group": self.group,
            "messages": self.messages,
            "mock": self.mock,
            "buffer": self.buffer,
            "compression": self.compression,
            "handler_time": self.handler_time,
        })
    }

    pub(crate) fn from_json(text: &str) -> Result<Self, Failure> {
        let value: Value = serde_json::from_str(text)?;
        let text = |field: &str| {
            value[field].as_str().map(str::to_owned).ok_or_else(|| format!("a job without {field}"))
        };
        Ok(Self {
            work: text("work")?,
            side: text("side")?,
            bootstrap: text("bootstrap")?,
            registry: value["registry"].as_str().map(str::to_owned),
            topic: text("topic")?,
            output: text("output").ok(),
            group: text("group")?,
            messages: value["messages"].as_u64().ok_or("a job without messages")?,
            mock: value["mock"].as_bool().ok_or("a job without mock")?,
            buffer: value["buffer"].as_u64().map(usize::try_from).transpose()?,
            compression: value["compression"].as_str().map(str::to_owned),
            handler_time: serde_json::from_value(value["handler_time"].clone())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_round_trips_through_json() {
        let job = Job {
            work: "produce".to_owned(),
            side: "ours".to_owned(),
            bootstrap: "127.0.0.1:9092".to_owned(),
            registry: None,
            topic: "t".to_owned(),
            output: Some("o".to_owned()),
            group: "g".to_owned(),
            messages: 7,
            mock: true,
            buffer: Some(1 << 20),
            compression: Some("zstd".to_owned()),
            handler_time: Some(Duration::from_millis(10)),
        };
        assert_eq!(Job::from_json(&job.to_json().to_string()).unwrap(), job);
    }

    #[test]
    fn missing_field_is_named_in_the_error() {
        let failure = Job::from_json(r#"{"work":"produce"}"#).unwrap_err();
        assert!(failure.to_string().contains("side"), "{failure}");
    }
}
