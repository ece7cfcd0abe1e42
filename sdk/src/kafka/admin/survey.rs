//! A failover controller's probe, which asks every broker.
//!
//! A cluster without a quorum keeps reporting its last state, with dead brokers as leaders and in-sync
//! replicas. Only a request to each broker shows which of them are there.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use zms_core::migration::failover::{Brokers, Writes};

use super::{KafkaAdmin, PROBE_TOPIC, identity::other_cluster};
use crate::{
    engine::{
        EngineError, FailureKind,
        survey::{Survey, WatchedTopics},
    },
    kafka::{
        error::{failure, from_code},
        ffi::{self, ClusterDescription, ClusterRequests, ErrorCode, deadline, remaining},
    },
};

/// A broker is silent if it takes longer than this, and longer than [`SLOWER`] times the fastest one.
const MIN_PATIENCE: Duration = Duration::from_millis(750);
const SLOWER: u32 = 3;

impl KafkaAdmin {
    pub(super) fn survey_brokers(
        &self,
        topics: &WatchedTopics,
        timeout: Duration,
    ) -> Result<Survey, EngineError> {
        // After a failure the brokers are looked up again.
        let mut known = std::mem::take(&mut *self.brokers.lock());
        let survey = self.request_once(timeout, |client, left| {
            let deadline = deadline(left);
            if known.is_empty() {
                known.extend(ffi::ping(client, PROBE_TOPIC, left).map_err(from_code)?);
            }
            let mut requests = ClusterRequests::new(self.native());
            let survey = self.survey_known(&mut requests, &known, topics, deadline);
            if requests.are_all_fenced() {
                // A new client notices sooner than this one that the brokers are back.
                return Err(failure(FailureKind::Fatal, "all brokers are fenced"));
            }
            survey
        })?;
        self.brokers.lock().clone_from(&survey.brokers.listed);
        Ok(survey)
    }

    fn survey_known(
        &self,
        requests: &mut ClusterRequests<'_>,
        known: &BTreeSet<i32>,
        topics: &WatchedTopics,
        deadline: Instant,
    ) -> Result<Survey, EngineError> {
        let began = Instant::now();
        requests.ask(known, remaining(deadline)).map_err(from_code)?;
        let (first, listed) = self.first_response(requests, deadline)?;
        let round_trip = began.elapsed();
        requests.ask(&listed, remaining(deadline)).map_err(from_code)?;
        let names = topics.keys().map(AsRef::as_ref);
        let placements =
            ffi::placements(self.client(), first, names, remaining(deadline)).map_err(from_code)?;
        let patience = deadline.min(began + MIN_PATIENCE.max(round_trip * SLOWER));
        let mut responding = BTreeSet::from([first]);
        while let Some((broker, response)) = requests.next(remaining(patience)) {
            if listed.contains(&broker) && self.own_brokers(broker, response).is_ok() {
                responding.insert(broker);
            }
        }
        let brokers = Brokers { listed, responding };
        let writes = topics.iter().filter_map(|(topic, min_in_sync)| {
            Some((topic.clone(), Writes::of(placements.get(topic.as_str())?, *min_in_sync, &brokers)))
        });
        Ok(Survey { writes: writes.collect(), brokers, round_trip })
    }

    /// Returns the first broker of this cluster that responds, and the brokers that it lists.
    fn first_response(
        &self,
        requests: &mut ClusterRequests<'_>,
        deadline: Instant,
    ) -> Result<(i32, BTreeSet<i32>), EngineError> {
        let mut last_error = from_code(ErrorCode::OPERATION_TIMED_OUT);
        while let Some((broker, response)) = requests.next(remaining(deadline)) {
            match self.own_brokers(broker, response) {
                Ok(listed) => return Ok((broker, listed)),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Returns the brokers in a response, unless `broker` is not a working member of this cluster.
    fn own_brokers(
        &self,
        broker: i32,
        response: Result<ClusterDescription, ErrorCode>,
    ) -> Result<BTreeSet<i32>, EngineError> {
        let ClusterDescription { id, brokers } = response.map_err(from_code)?;
        let reason = match &self.cluster.kafka_id {
            Some(stated) if *stated != id => other_cluster(&self.cluster, stated, id),
            _ if !brokers.contains(&broker) => format!("broker {broker} is fenced"),
            _ => return Ok(brokers),
        };
        Err(failure(FailureKind::Unreachable, reason))
    }
}
