//! Creates, deletes and looks up the ACLs of the write fence.

use std::{
    ffi::{CStr, CString},
    ptr,
    time::Duration,
};

use rdkafka::client::ClientContext;
use sys::{
    rd_kafka_AclOperation_t::{RD_KAFKA_ACL_OPERATION_ALL, RD_KAFKA_ACL_OPERATION_WRITE},
    rd_kafka_AclPermissionType_t::{RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW, RD_KAFKA_ACL_PERMISSION_TYPE_DENY},
    rd_kafka_admin_op_t::{
        RD_KAFKA_ADMIN_OP_CREATEACLS, RD_KAFKA_ADMIN_OP_DELETEACLS, RD_KAFKA_ADMIN_OP_DESCRIBEACLS,
    },
};

use super::{
    code::ErrorCode,
    handle::Client,
    raw::{error, first},
    request::{Options, Queue},
    sys,
};

/// An ACL for one topic and every host.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FenceAcl {
    /// Deny `Write` to `User:*`.
    DenyWrite,
    /// Allow `All` to `User:*`.
    AllowAll,
    /// Never created. ACL requests have no `validate_only`, so deleting this one proves the authorizer and the right.
    Probe,
}

impl FenceAcl {
    /// Succeeds also if the ACL exists.
    pub(crate) fn create(
        self,
        client: &Client<impl ClientContext>,
        topic: &str,
        timeout: Duration,
    ) -> Result<(), ErrorCode> {
        let mut binding = Binding::new(self, topic)?;
        let queue = Queue::new(client);
        let options = Options::new(client, RD_KAFKA_ADMIN_OP_CREATEACLS, timeout);
        // SAFETY: all four are alive; the call copies the binding and the options and responds with an event on `queue`.
        unsafe { sys::rd_kafka_CreateAcls(client.native_ptr(), &raw mut binding.0, 1, options.0, queue.0) };
        let event = queue.response(timeout)?;
        // SAFETY: the result and its entries live as long as the event.
        unsafe {
            let result = sys::rd_kafka_event_CreateAcls_result(event.0);
            let created = first(result, sys::rd_kafka_CreateAcls_result_acls)?;
            error(sys::rd_kafka_acl_result_error(created))
        }
    }

    /// Succeeds also if the ACL does not exist.
    pub(crate) fn delete(
        self,
        client: &Client<impl ClientContext>,
        topic: &str,
        timeout: Duration,
    ) -> Result<(), ErrorCode> {
        let mut filter = Binding::new(self, topic)?;
        let queue = Queue::new(client);
        let options = Options::new(client, RD_KAFKA_ADMIN_OP_DELETEACLS, timeout);
        // SAFETY: all four are alive; the call copies the filter and the options and responds with an event on `queue`.
        unsafe { sys::rd_kafka_DeleteAcls(client.native_ptr(), &raw mut filter.0, 1, options.0, queue.0) };
        let event = queue.response(timeout)?;
        // SAFETY: the result and its entries live as long as the event.
        unsafe {
            let result = sys::rd_kafka_event_DeleteAcls_result(event.0);
            let deleted = first(result, sys::rd_kafka_DeleteAcls_result_responses)?;
            error(sys::rd_kafka_DeleteAcls_result_response_error(deleted))
        }
    }

    /// Whether `broker` lists the ACL. librdkafka drops the error of this response, so a refusal also returns `false`.
    pub(crate) fn exists(
        self,
        client: &Client<impl ClientContext>,
        topic: &str,
        broker: i32,
        timeout: Duration,
    ) -> Result<bool, ErrorCode> {
        let filter = Binding::new(self, topic)?;
        let queue = Queue::new(client);
        let options = Options::new(client, RD_KAFKA_ADMIN_OP_DESCRIBEACLS, timeout);
        options.set_broker(Some(broker))?;
        // SAFETY: all four are alive; the call copies the filter and the options and responds with an event on `queue`.
        unsafe { sys::rd_kafka_DescribeAcls(client.native_ptr(), filter.0, options.0, queue.0) };
        let event = queue.response(timeout)?;
        let mut count = 0;
        // SAFETY: the result lives as long as the event.
        unsafe {
            let result = sys::rd_kafka_event_DescribeAcls_result(event.0);
            if result.is_null() {
                return Err(ErrorCode::FAIL);
            }
            sys::rd_kafka_DescribeAcls_result_acls(result, &raw mut count);
        }
        Ok(count > 0)
    }
}

/// An ACL, or the filter that matches exactly that ACL. librdkafka uses one type for both.
struct Binding(*mut sys::rd_kafka_AclBinding_t);

impl Binding {
    fn new(acl: FenceAcl, topic: &str) -> Result<Self, ErrorCode> {
        const EVERY_USER: &CStr = c"User:*";
        let topic = CString::new(topic).map_err(|_| ErrorCode::INVALID_TOPIC)?;
        let (principal, operation, permission) = match acl {
            FenceAcl::DenyWrite => {
                (EVERY_USER, RD_KAFKA_ACL_OPERATION_WRITE, RD_KAFKA_ACL_PERMISSION_TYPE_DENY)
            }
            FenceAcl::AllowAll => {
                (EVERY_USER, RD_KAFKA_ACL_OPERATION_ALL, RD_KAFKA_ACL_PERMISSION_TYPE_ALLOW)
            }
            FenceAcl::Probe => {
                (c"User:zms-fence-probe", RD_KAFKA_ACL_OPERATION_WRITE, RD_KAFKA_ACL_PERMISSION_TYPE_DENY)
            }
        };
        // SAFETY: the strings outlive the call, which copies them, and no error text is requested.
        let binding = unsafe {
            sys::rd_kafka_AclBinding_new(
                sys::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC,
                topic.as_ptr(),
                sys::rd_kafka_ResourcePatternType_t::RD_KAFKA_RESOURCE_PATTERN_LITERAL,
                principal.as_ptr(),
                c"*".as_ptr(),
                operation,
                permission,
                ptr::null_mut(),
                0,
            )
        };
        if binding.is_null() { Err(ErrorCode::INVALID_ARGUMENT) } else { Ok(Self(binding)) }
    }
}

impl Drop for Binding {
    fn drop(&mut self) {
        // SAFETY: created by `new`, destroyed once.
        unsafe { sys::rd_kafka_AclBinding_destroy(self.0) }
    }
}
