//! Lists ACLs, and the client's rights on the cluster.

use std::{ffi::CString, ptr, slice, time::Duration};

use rdkafka::client::ClientContext;
use sys::{
    rd_kafka_AclOperation_t as RawOperation, rd_kafka_AclPermissionType_t as Permission,
    rd_kafka_ResourceType_t::{RD_KAFKA_RESOURCE_GROUP as GROUP, RD_KAFKA_RESOURCE_TOPIC as TOPIC},
    rd_kafka_admin_op_t::{RD_KAFKA_ADMIN_OP_DESCRIBEACLS, RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER},
};
use zms_core::migration::{Acl, AclGrant, AclOperation};

use super::{
    client::AdminClient,
    code::ErrorCode,
    handle::Client,
    raw::{array, text},
    request::{Options, Queue},
    sys,
};

/// Lists the Read and Write ACLs that match a topic, including prefixed and wildcard ones.
///
/// librdkafka ignores an error in the response, so the list is also empty if there is no authorizer or the request is
/// denied. See [`ClusterRight::Describe`].
pub(crate) fn topic_acls(
    client: &Client<impl ClientContext>,
    topic: &str,
    timeout: Duration,
) -> Result<Vec<Acl>, ErrorCode> {
    Ok(matching_acls(client, &Filter::new(TOPIC, topic)?, None, timeout)?.concat())
}

/// Like [`topic_acls`], for a group.
pub(crate) fn group_acls(
    client: &Client<impl ClientContext>,
    group: &str,
    timeout: Duration,
) -> Result<Vec<Acl>, ErrorCode> {
    Ok(matching_acls(client, &Filter::new(GROUP, group)?, None, timeout)?.concat())
}

/// Whether any ACL matches a topic, whatever its operation. A refusal returns `false`, as in [`topic_acls`].
pub(crate) fn has_acls(
    client: &Client<impl ClientContext>,
    topic: &str,
    broker: i32,
    timeout: Duration,
) -> Result<bool, ErrorCode> {
    Ok(!matching_acls(client, &Filter::new(TOPIC, topic)?, Some(broker), timeout)?.is_empty())
}

/// Returns one element for each of Kafka's ACLs.
fn matching_acls(
    client: &Client<impl ClientContext>,
    filter: &Filter,
    broker: Option<i32>,
    timeout: Duration,
) -> Result<Vec<Vec<Acl>>, ErrorCode> {
    let queue = Queue::new(client);
    let options = Options::new(client, RD_KAFKA_ADMIN_OP_DESCRIBEACLS, timeout);
    options.set_broker(broker)?;
    // SAFETY: all are alive; the call copies the filter and the options, and answers with an event on `queue`.
    unsafe { sys::rd_kafka_DescribeAcls(client.native_ptr(), filter.0, options.0, queue.0) };
    let event = queue.response(timeout)?;
    // SAFETY: the event is alive; the result is null when it is of another kind, and lives with it, as its ACLs do. Their
    // array is null when there are none.
    unsafe {
        let result = sys::rd_kafka_event_DescribeAcls_result(event.0);
        if result.is_null() {
            return Err(ErrorCode::FAIL);
        }
        let acls = array(|count| sys::rd_kafka_DescribeAcls_result_acls(result, count).cast_const());
        Ok(acls.iter().map(|acl| read(*acl)).collect())
    }
}

/// Returns the Read and Write grants of an ACL: none, one or both.
///
/// # Safety
/// `acl` must be live.
unsafe fn read(acl: *const sys::rd_kafka_AclBinding_t) -> Vec<Acl> {
    // SAFETY: it is live, and so are its texts.
    let (principal, host, operation, permission) = unsafe {
        (
            text(sys::rd_kafka_AclBinding_principal(acl)),
            text(sys::rd_kafka_AclBinding_host(acl)),
            sys::rd_kafka_AclBinding_operation(acl),
            sys::rd_kafka_AclBinding_permission_type(acl),
        )
    };
    let operations: &[AclOperation] = match operation {
        RawOperation::RD_KAFKA_ACL_OPERATION_ALL => &[AclOperation::Read, AclOperation::Write],
        RawOperation::RD_KAFKA_ACL_OPERATION_READ => &[AclOperation::Read],
        RawOperation::RD_KAFKA_ACL_OPERATION_WRITE => &[AclOperation::Write],
        _ => &[],
    };
    let allows = permission == Permission::RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW;
    let acl = |operation: &AclOperation| Acl {
        right: AclGrant { principal: principal.clone(), host: host.clone(), operation: *operation },
        allows,
    };
    operations.iter().map(acl).collect()
}

/// An operation on the cluster resource.
#[derive(Clone, Copy)]
pub(crate) enum ClusterRight {
    Describe,
    ClusterAction,
}

impl ClusterRight {
    /// Whether this client has the right; `None` before Kafka 2.3.
    pub(crate) fn is_granted(
        self,
        admin: &AdminClient,
        timeout: Duration,
    ) -> Result<Option<bool>, ErrorCode> {
        let client = admin.client();
        let queue = Queue::new(client);
        let options = Options::new(client, RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER, timeout);
        // SAFETY: the queue is alive, and belongs to this client.
        unsafe { admin.empty_metadata.describe_cluster(client, &options, queue.0, timeout) };
        let event = queue.response(timeout)?;
        let mut count = 0;
        // SAFETY: as in `topic_acls`; the array is null when the brokers are too old to tell.
        let operations = unsafe {
            let result = sys::rd_kafka_event_DescribeCluster_result(event.0);
            if result.is_null() {
                return Err(ErrorCode::FAIL);
            }
            let operations =
                sys::rd_kafka_DescribeCluster_result_authorized_operations(result, &raw mut count);
            (!operations.is_null()).then(|| slice::from_raw_parts(operations, count))
        };
        let operation = match self {
            Self::Describe => RawOperation::RD_KAFKA_ACL_OPERATION_DESCRIBE,
            Self::ClusterAction => RawOperation::RD_KAFKA_ACL_OPERATION_CLUSTER_ACTION,
        };
        Ok(operations.map(|operations| operations.contains(&operation)))
    }
}

/// A filter for the ACLs that match one resource.
struct Filter(*mut sys::rd_kafka_AclBindingFilter_t);

impl Filter {
    fn new(resource: sys::rd_kafka_ResourceType_t, name: &str) -> Result<Self, ErrorCode> {
        let name = CString::new(name).map_err(|_| ErrorCode::INVALID_ARGUMENT)?;
        // SAFETY: the name lives through the call, which copies it; null asks for everybody, for every host, and for no
        // error text.
        let filter = unsafe {
            sys::rd_kafka_AclBindingFilter_new(
                resource,
                name.as_ptr(),
                sys::rd_kafka_ResourcePatternType_t::RD_KAFKA_RESOURCE_PATTERN_MATCH,
                ptr::null(),
                ptr::null(),
                RawOperation::RD_KAFKA_ACL_OPERATION_ANY,
                Permission::RD_KAFKA_ACL_PERMISSION_TYPE_ANY,
                ptr::null_mut(),
                0,
            )
        };
        if filter.is_null() { Err(ErrorCode::INVALID_ARGUMENT) } else { Ok(Self(filter)) }
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        // SAFETY: made by `new`, destroyed once.
        unsafe { sys::rd_kafka_AclBinding_destroy(self.0) }
    }
}
