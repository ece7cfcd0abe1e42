//! A failover controller's probe, which asks every broker.
//!
//! A cluster without a quorum keeps reporting its last state, with dead brokers as leaders and in-sync
//! replicas. Only a request to each broker shows which of them are there.

use std::{
    collections::BTreeSet,
    sync::Arc,
    task::Waker,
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
        ffi::{
            self, BackgroundCalls, ClusterDescription, ClusterRequests, ErrorCode, Placements, deadline,
            remaining,
        },
    },
};

/// A broker is silent if it takes longer than this, and longer than [`SLOWER`] times the fastest one.
const MIN_PATIENCE: Duration = Duration::from_millis(750);
const SLOWER: u32 = 3;
const MIN_REPEAT_INTERVAL: Duration = Duration::from_millis(50);
/// The time that a broker and the client may need for each topic of a response.
const TIME_PER_TOPIC: Duration = Duration::from_micros(200);
const MAX_REQUESTS: usize = 16;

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
        let mut responding = BTreeSet::from([first]);
        let mut have_all_responded = |by: Instant| {
            while let Some((broker, response)) = requests.next(remaining(by)) {
                if listed.contains(&broker) && self.own_brokers(broker, response).is_ok() {
                    responding.insert(broker);
                }
            }
            responding == listed
        };
        let work = TIME_PER_TOPIC * u32::try_from(topics.len()).unwrap_or(u32::MAX);
        let interval = MIN_REPEAT_INTERVAL.max(round_trip * 2 + work);
        let placements = self
            .placements(topics, deadline, interval, || have_all_responded(Instant::now()))
            .map_err(from_code)?;
        have_all_responded(deadline.min(began + MIN_PATIENCE.max(round_trip * SLOWER)));
        let brokers = Brokers { listed, responding };
        let writes = topics.iter().filter_map(|(topic, min_in_sync)| {
            Some((topic.clone(), Writes::of(placements.get(topic.as_str())?, *min_in_sync, &brokers)))
        });
        Ok(Survey { writes: writes.collect(), brokers, round_trip })
    }

    /// Fetches the partitions of the topics. librdkafka chooses the broker at random, so the request is
    /// repeated at `interval` while any broker is silent.
    fn placements(
        &self,
        topics: &WatchedTopics,
        deadline: Instant,
        interval: Duration,
        mut have_all_responded: impl FnMut() -> bool,
    ) -> Result<Placements, ErrorCode> {
        if topics.is_empty() {
            return Ok(Placements::new());
        }
        let names: Arc<[String]> = topics.keys().map(ToString::to_string).collect();
        let calls = BackgroundCalls::new(Waker::noop().clone());
        let mut error = ErrorCode::OPERATION_TIMED_OUT;
        for number in (1..=MAX_REQUESTS).take_while(|_| Instant::now() < deadline) {
            let names = Arc::clone(&names);
            calls.start(self.client(), move |client| ffi::placements(client, &names, remaining(deadline)));
            let mut result = calls.result(interval.min(remaining(deadline)));
            if result.is_none() && (number == MAX_REQUESTS || have_all_responded()) {
                result = calls.result(remaining(deadline));
            }
            match result {
                Some(Ok(Some(placements))) => return Ok(placements),
                Some(Err(code)) => error = code,
                Some(Ok(None)) | None => {}
            }
        }
        Err(error)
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
