//! In-process clusters for a service's tests.

use std::sync::Arc;

use pyo3::prelude::*;
use zms_bindings::ProcessLocal;

use crate::{
    pending::Pending,
    value::{OrRaise, Value},
};

#[pyfunction]
pub(crate) fn start_sandbox(clusters: Vec<String>) -> Pending {
    Pending::start(async move {
        let names: Vec<&str> = clusters.iter().map(String::as_str).collect();
        let sandbox = zms_sdk::testing::Sandbox::start(names).await?;
        Ok(Value::Sandbox(Sandbox(ProcessLocal::new(Arc::new(sandbox)))))
    })
}

#[pyclass(frozen, module = "zms._native")]
pub(crate) struct Sandbox(ProcessLocal<Arc<zms_sdk::testing::Sandbox>>);

impl Sandbox {
    pub(crate) fn shared(&self, py: Python<'_>) -> PyResult<Arc<zms_sdk::testing::Sandbox>> {
        self.0.get().cloned().or_raise(py)
    }
}

#[pymethods]
impl Sandbox {
    fn check_process(&self, py: Python<'_>) -> PyResult<()> {
        self.shared(py).map(drop)
    }

    fn topic(&self, py: Python<'_>, topic: String, partitions: i32, cluster: String) -> PyResult<Pending> {
        let sandbox = self.shared(py)?;
        Ok(Pending::start(async move {
            Ok(sandbox.topic(&topic, partitions, &cluster).await.map(|()| Value::None)?)
        }))
    }

    fn group(&self, py: Python<'_>, group: String, topic: String) -> PyResult<Pending> {
        let sandbox = self.shared(py)?;
        Ok(Pending::start(async move { Ok(sandbox.group(&group, &topic).await.map(|()| Value::None)?) }))
    }

    fn migrate(&self, py: Python<'_>, topic: String, cluster: String) -> PyResult<Pending> {
        let sandbox = self.shared(py)?;
        Ok(Pending::start(async move { Ok(sandbox.migrate(&topic, &cluster).await.map(|_| Value::None)?) }))
    }
}
