//! Faults that tests inject into the in-memory clusters.

use std::fmt;

use zms_core::migration::BrokerAction;
use zms_sdk_client::engine::{
    EngineError, FailureKind,
    migration::{CopyError, CopyOffsets, HistoryCopier},
};

use super::*;

#[derive(Clone, Copy)]
pub(super) enum Request<'a> {
    Query(&'a BrokerQuery),
    Action(&'a BrokerAction),
}

type Predicate = dyn Fn(Request<'_>, &mut Topic) -> bool + Send + Sync;

#[derive(Clone)]
pub(super) struct Fault {
    kind: FailureKind,
    fails: Arc<Predicate>,
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.kind.fmt(f)
    }
}

impl Brokers {
    /// Returns a handle to the same clusters that fails selected requests. `fails` also receives the source topic.
    pub(super) fn failing(
        &self,
        kind: FailureKind,
        fails: impl Fn(Request<'_>, &mut Topic) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { fault: Some(Fault { kind, fails: Arc::new(fails) }), ..self.clone() }
    }

    pub(super) fn inject_fault(&self, request: Request<'_>) -> Result<(), EngineError> {
        let Some(Fault { kind, fails }) = &self.fault else { return Ok(()) };
        let has_failed = self.change(&cluster("a"), &topic("orders"), |source| fails(request, source));
        if has_failed { Err(EngineError { kind: *kind, reason: "injected".to_owned() }) } else { Ok(()) }
    }
}

/// Opens on two empty partitions. Every write is interrupted.
pub(super) struct FailingCopier;

impl HistoryCopier for FailingCopier {
    fn check(&mut self) -> Result<(), CopyError> {
        Ok(())
    }

    fn fence(&mut self) -> Result<(), CopyError> {
        Ok(())
    }

    fn open(&mut self, _: &str) -> Result<CopyOffsets, CopyError> {
        Ok(CopyOffsets::new(vec![0; 2], vec![0; 2]))
    }

    fn write(&mut self, _: &[i64], _: u64, _: Duration) -> Result<u64, CopyError> {
        Err(CopyError::Interrupted("injected".to_owned()))
    }

    fn commit(&mut self) -> Result<CopyOffsets, CopyError> {
        unreachable!("no write succeeds")
    }

    fn deviations(&self) -> Vec<&'static str> {
        Vec::new()
    }
}
