//! An engine that fails selected requests.

use std::{fmt, time::Duration};

use zms_core::{
    metadata::ClusterSpec,
    migration::{BrokerAction, BrokerQuery, BrokerResponse},
};

use super::{brokers::Topic, *};
use crate::engine::{
    EngineError, FailureKind, OpenError,
    migration::{CopyError, CopyOffsets, HistoryCopier, MigrationClient},
};

#[derive(Clone, Copy)]
pub(super) enum Request<'a> {
    Query(&'a BrokerQuery),
    Action(&'a BrokerAction),
}

type Fault = dyn Fn(Request<'_>, &mut Topic) -> bool + Send + Sync;

impl Deployment {
    /// `fault` receives each request with the source topic, and returns whether the request fails.
    pub(super) fn failing(
        &self,
        kind: FailureKind,
        fault: impl Fn(Request<'_>, &mut Topic) -> bool + Send + Sync + 'static,
    ) -> Migrator {
        let engine = FailingEngine { brokers: self.brokers.clone(), kind, fault: Arc::new(fault) };
        Migrator::on(self.registry.connect().shared(), Arc::new(engine), CoordinatorConfig::default())
    }
}

#[derive(Clone)]
struct FailingEngine {
    brokers: Brokers,
    kind: FailureKind,
    fault: Arc<Fault>,
}

impl fmt::Debug for FailingEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FailingEngine").finish_non_exhaustive()
    }
}

impl FailingEngine {
    fn check(&self, request: Request<'_>) -> Result<(), EngineError> {
        let mut fails = false;
        self.brokers.change(&cluster("a"), &topic("orders"), |source| fails = (self.fault)(request, source));
        if fails { Err(EngineError { kind: self.kind, reason: "injected".to_owned() }) } else { Ok(()) }
    }
}

impl MigrationEngine for FailingEngine {
    fn open_for_moves(&self, spec: &ClusterSpec) -> Result<Arc<dyn MigrationClient>, OpenError> {
        Ok(Arc::new(FailingClient(self.clone(), self.brokers.open_for_moves(spec)?)))
    }

    fn history_copier(
        &self,
        _: &TopicName,
        _: &ClusterSpec,
        _: &ClusterSpec,
    ) -> Result<Option<Box<dyn HistoryCopier>>, OpenError> {
        Ok(Some(Box::new(FailingCopier)))
    }
}

#[derive(Debug)]
struct FailingClient(FailingEngine, Arc<dyn MigrationClient>);

impl MigrationClient for FailingClient {
    fn answer(
        &self,
        topic: &TopicName,
        query: &BrokerQuery,
        timeout: Duration,
    ) -> Result<BrokerResponse, EngineError> {
        self.0.check(Request::Query(query))?;
        self.1.answer(topic, query, timeout)
    }

    fn carry_out(
        &self,
        topic: &TopicName,
        action: &BrokerAction,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        self.0.check(Request::Action(action))?;
        self.1.carry_out(topic, action, timeout)
    }
}

/// Opens on two empty partitions. Every write is interrupted.
struct FailingCopier;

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
