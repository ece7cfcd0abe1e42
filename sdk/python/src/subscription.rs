//! The control of a subscription, and the calls of its assignment callback.

use std::sync::Arc;

use parking_lot::Mutex;
use pyo3::prelude::*;
use zms_bindings::{AssignmentCall, ProcessLocal, seek, set_paused};

use crate::{
    pending::{Pending, seconds},
    value::{OrRaise, Value},
};

#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Subscription(pub(crate) ProcessLocal<Arc<zms_sdk::Subscription>>);

#[pymethods]
impl Subscription {
    fn ready(&self, py: Python<'_>) -> PyResult<Pending> {
        let subscription = Arc::clone(self.0.get().or_raise(py)?);
        Ok(Pending::start(async move { Ok(subscription.ready().await.map(|()| Value::None)?) }))
    }

    fn caught_up(&self, py: Python<'_>) -> PyResult<Pending> {
        let subscription = Arc::clone(self.0.get().or_raise(py)?);
        Ok(Pending::start(async move { Ok(subscription.caught_up().await.map(|()| Value::None)?) }))
    }

    fn ended(&self, py: Python<'_>) -> PyResult<Pending> {
        let subscription = Arc::clone(self.0.get().or_raise(py)?);
        Ok(Pending::start(async move { Ok(subscription.ended().await.map(|()| Value::None)?) }))
    }

    fn set_paused(&self, py: Python<'_>, partitions: Option<Vec<i32>>, is_paused: bool) -> PyResult<()> {
        set_paused(self.0.get().or_raise(py)?, partitions.as_deref(), is_paused);
        Ok(())
    }

    fn seek(&self, py: Python<'_>, topic: Option<String>, partition: i32, to: String) -> PyResult<Pending> {
        let subscription = Arc::clone(self.0.get().or_raise(py)?);
        Ok(Pending::start(async move {
            seek(&subscription, topic.as_deref(), partition, &to).await.map(Value::Number)
        }))
    }

    fn shutdown(&self, py: Python<'_>, timeout: f64) -> PyResult<Pending> {
        let subscription = Arc::clone(self.0.get().or_raise(py)?);
        Ok(Pending::start(
            async move { Ok(subscription.shutdown(seconds(timeout)).await.map(|()| Value::None)?) },
        ))
    }
}

#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Assignment {
    /// The kind, cluster, topic, partitions and log ids.
    #[pyo3(get)]
    change: (String, String, String, Vec<i32>, Vec<String>),
    #[pyo3(get)]
    asks_for_offsets: bool,
    /// `None` once it has ended.
    call: ProcessLocal<Mutex<Option<AssignmentCall>>>,
}

impl Assignment {
    pub(crate) fn new(call: AssignmentCall) -> Self {
        let change = &call.change;
        let change = (
            call.kind().to_owned(),
            change.cluster.to_string(),
            change.topic.to_string(),
            change.partitions.clone(),
            change.log_ids.clone(),
        );
        Self {
            change,
            asks_for_offsets: call.asks_for_offsets(),
            call: ProcessLocal::new(Mutex::new(Some(call))),
        }
    }
}

#[pymethods]
impl Assignment {
    fn abandoned(&self, py: Python<'_>) -> PyResult<Pending> {
        let abandoned = self.call.get().or_raise(py)?.lock().as_ref().map(AssignmentCall::abandoned);
        Ok(Pending::start(async {
            if let Some(abandoned) = abandoned {
                abandoned.await;
            }
            Ok(Value::None)
        }))
    }

    /// Ends the call, which has succeeded unless there is a `failure`.
    fn finish(&self, py: Python<'_>, failure: Option<String>, offsets: Vec<(String, i64)>) -> PyResult<()> {
        let call = self.call.get().or_raise(py)?.lock().take();
        if let Some(mut call) = call {
            for (log_id, offset) in offsets {
                call.add_offset(log_id, offset);
            }
            call.finish(failure);
        }
        Ok(())
    }
}
