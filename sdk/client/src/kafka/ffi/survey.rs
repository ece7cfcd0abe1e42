//! Describes the cluster at several brokers at once.

use std::{collections::BTreeSet, ptr, time::Duration};

use super::{
    client::AdminClient,
    code::ErrorCode,
    descriptions::Descriptions,
    event::Event,
    raw::{array, text},
    request::Options,
    sys::{self, rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER},
    timeout::{deadline, remaining},
};

/// How often a wait checks [`ClusterRequests::are_all_fenced`].
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The cluster as one broker sees it.
pub(crate) struct ClusterDescription {
    pub(crate) id: String,
    pub(crate) brokers: BTreeSet<i32>,
}

/// `DescribeCluster` requests in flight. Dropping this abandons the responses that have not arrived.
pub(crate) struct ClusterRequests<'a> {
    admin: &'a AdminClient,
    replies: Descriptions,
    /// The broker of each request, in the order of the requests.
    asked: Vec<i32>,
}

impl<'a> ClusterRequests<'a> {
    pub(crate) fn new(admin: &'a AdminClient) -> Self {
        Self { admin, replies: Descriptions::new(admin.client()), asked: Vec::new() }
    }

    /// Sends a request to each of `brokers` that has not been asked yet.
    pub(crate) fn ask(&mut self, brokers: &BTreeSet<i32>, timeout: Duration) -> Result<(), ErrorCode> {
        let client = self.admin.client();
        for &broker in brokers {
            if self.asked.contains(&broker) {
                continue;
            }
            let options = Options::new(client, RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER, timeout);
            options.set_broker(Some(broker))?;
            // SAFETY: all arguments are alive, and the call copies the options. The opaque is only a number.
            unsafe {
                sys::rd_kafka_AdminOptions_set_opaque(
                    options.0,
                    ptr::without_provenance_mut(self.asked.len()),
                );
                let queue = self.replies.queue_for_request();
                self.admin.empty_metadata.describe_cluster(client, &options, queue, timeout);
            }
            self.asked.push(broker);
        }
        Ok(())
    }

    /// Returns `true` if a broker has listed no brokers. It is unusable until the requests time out.
    pub(crate) fn are_all_fenced(&self) -> bool {
        self.admin.empty_metadata.holds_a_broker()
    }

    /// Waits for the next result, and returns it with its broker. Returns `None` after the timeout, if no
    /// request is left, or if [all brokers are fenced](Self::are_all_fenced).
    pub(crate) fn next(&mut self, timeout: Duration) -> Option<(i32, Result<ClusterDescription, ErrorCode>)> {
        let deadline = deadline(timeout);
        let event = loop {
            if let Some(event) = self.replies.next(remaining(deadline).min(POLL_INTERVAL)) {
                break event;
            }
            if remaining(deadline).is_zero() || !self.replies.has_pending() || self.are_all_fenced() {
                return None;
            }
        };
        // SAFETY: the event is alive.
        let broker = *self.asked.get(unsafe { sys::rd_kafka_event_opaque(event.0) }.addr())?;
        Some((broker, event.checked().and_then(|event| cluster_description(&event))))
    }
}

fn cluster_description(event: &Event) -> Result<ClusterDescription, ErrorCode> {
    // SAFETY: the result, its text and its nodes live as long as the event.
    unsafe {
        let result = sys::rd_kafka_event_DescribeCluster_result(event.0);
        if result.is_null() {
            return Err(ErrorCode::FAIL);
        }
        let brokers = ids(|count| sys::rd_kafka_DescribeCluster_result_nodes(result, count));
        let id = text(sys::rd_kafka_DescribeCluster_result_cluster_id(result));
        Ok(ClusterDescription { id, brokers: brokers.into_iter().collect() })
    }
}

/// # Safety
/// `nodes` must return null, or an array of live nodes of the length that it stores.
unsafe fn ids(nodes: impl FnOnce(*mut usize) -> *mut *const sys::rd_kafka_Node_t) -> Vec<i32> {
    // SAFETY: by contract.
    unsafe {
        array(|count| nodes(count).cast_const()).into_iter().map(|node| sys::rd_kafka_Node_id(node)).collect()
    }
}
