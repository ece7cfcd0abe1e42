//! Describes any consumer group, not only the client's own.

use std::{ffi::CString, time::Duration};

use rdkafka::client::ClientContext;

use super::{
    code::ErrorCode,
    handle::Client,
    list::elements,
    raw::{error, first, text},
    request::{Options, Queue},
    sys,
};
use crate::engine::{GroupDescription, GroupMember, client_id};

const DESCRIBE: sys::rd_kafka_admin_op_t = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONSUMERGROUPS;

/// The live members of a group of either protocol, with their partitions of `topic`. A missing group has none.
/// Members that consume only another topic are left out.
pub(crate) fn describe_group(
    client: &Client<impl ClientContext>,
    group: &str,
    topic: Option<&str>,
    timeout: Duration,
) -> Result<Vec<GroupMember>, ErrorCode> {
    // SAFETY: the description is alive during the closure.
    with_description(client, group, timeout, |group| unsafe { members(group, topic) })
}

/// The assignor and the members of a group. A missing group has neither.
pub(crate) fn describe_protocol(
    client: &Client<impl ClientContext>,
    group: &str,
    timeout: Duration,
) -> Result<GroupDescription, ErrorCode> {
    use sys::rd_kafka_consumer_group_type_t::RD_KAFKA_CONSUMER_GROUP_TYPE_CONSUMER as BROKER_ASSIGNS;
    with_description(client, group, timeout, |group| {
        // SAFETY: the description is alive during the closure. librdkafka sets the type itself.
        let (kind, assignor, members) = unsafe {
            let assignor = text(sys::rd_kafka_ConsumerGroupDescription_partition_assignor(group));
            (sys::rd_kafka_ConsumerGroupDescription_type(group), assignor, members(group, None))
        };
        let mut description = GroupDescription::default();
        description.assignor = Some(assignor).filter(|name| kind != BROKER_ASSIGNS && !name.is_empty());
        description.client_ids = members.into_iter().map(|member| member.client_id).collect();
        description
    })
}

/// Like [`describe_group`], but returns `None` unless the group is stable, and asks the broker `coordinator`.
/// That avoids librdkafka's lookup, whose faults would make it necessary to replace the client.
pub(crate) fn describe_stable_group(
    client: &Client<impl ClientContext>,
    coordinator: i32,
    group: &str,
    topic: &str,
    timeout: Duration,
) -> Result<Option<Vec<GroupMember>>, ErrorCode> {
    use sys::rd_kafka_consumer_group_state_t::RD_KAFKA_CONSUMER_GROUP_STATE_STABLE as STABLE;
    let options = Options::new(client, DESCRIBE, timeout);
    options.set_broker(Some(coordinator))?;
    // SAFETY: the description is alive during the closure. librdkafka sets the state itself.
    request_description(client, group, &options, timeout, |group| unsafe {
        (sys::rd_kafka_ConsumerGroupDescription_state(group) == STABLE).then(|| members(group, Some(topic)))
    })
}

/// Asks the broker `coordinator` whether a classic group is waiting for its members.
pub(crate) fn is_rebalancing(
    client: &Client<impl ClientContext>,
    coordinator: i32,
    group: &str,
    timeout: Duration,
) -> Result<bool, ErrorCode> {
    use sys::rd_kafka_consumer_group_state_t::RD_KAFKA_CONSUMER_GROUP_STATE_PREPARING_REBALANCE as PREPARING;
    let options = Options::new(client, DESCRIBE, timeout);
    options.set_broker(Some(coordinator))?;
    // SAFETY: as in `describe_stable_group`.
    request_description(client, group, &options, timeout, |group| unsafe {
        sys::rd_kafka_ConsumerGroupDescription_state(group) == PREPARING
    })
}

/// Passes a group's description to `read`. Returns the default value for a missing group.
pub(super) fn with_description<T: Default>(
    client: &Client<impl ClientContext>,
    group: &str,
    timeout: Duration,
    read: impl FnOnce(*const sys::rd_kafka_ConsumerGroupDescription_t) -> T,
) -> Result<T, ErrorCode> {
    request_description(client, group, &Options::for_coordinator(client, DESCRIBE), timeout, read)
}

fn request_description<T: Default>(
    client: &Client<impl ClientContext>,
    group: &str,
    options: &Options,
    timeout: Duration,
    read: impl FnOnce(*const sys::rd_kafka_ConsumerGroupDescription_t) -> T,
) -> Result<T, ErrorCode> {
    let group = CString::new(group).map_err(|_| ErrorCode::INVALID_GROUP_ID)?;
    let queue = Queue::new(client);
    let mut groups = [group.as_ptr()];
    // SAFETY: everything is alive through the call, which copies what it is given.
    unsafe {
        sys::rd_kafka_DescribeConsumerGroups(client.native_ptr(), groups.as_mut_ptr(), 1, options.0, queue.0);
    }
    let event = queue.coordinator_response(timeout)?;
    // SAFETY: the result and all that it leads to live with the event; each is null when there is none.
    unsafe {
        let result = sys::rd_kafka_event_DescribeConsumerGroups_result(event.0);
        let group = first(result, sys::rd_kafka_DescribeConsumerGroups_result_groups)?;
        match error(sys::rd_kafka_ConsumerGroupDescription_error(group)) {
            Err(ErrorCode::GROUP_ID_NOT_FOUND) => Ok(T::default()),
            Err(code) => Err(code),
            Ok(()) => Ok(read(group)),
        }
    }
}

/// Returns whether the client has a member id. Always true with the group protocol `consumer`.
pub(crate) fn is_member(client: &Client<impl ClientContext>) -> bool {
    // SAFETY: the client is alive. The text is ours until it is given back, and null when there is no group.
    unsafe {
        let id = sys::rd_kafka_memberid(client.native_ptr());
        let has_one = !id.is_null() && *id != 0;
        sys::rd_kafka_mem_free(client.native_ptr(), id.cast());
        has_one
    }
}

/// Returns whether a coordinator has given the client a member epoch, under the group protocol `consumer`.
pub(crate) fn has_member_epoch(client: &Client<impl ClientContext>) -> bool {
    // SAFETY: the client is alive. The metadata is null or ours, and is destroyed once.
    unsafe {
        let metadata = sys::rd_kafka_consumer_group_metadata(client.native_ptr());
        if metadata.is_null() {
            return false;
        }
        let epoch = sys::rd_kafka_consumer_group_metadata_generation_id(metadata);
        sys::rd_kafka_consumer_group_metadata_destroy(metadata);
        epoch > 0
    }
}

/// # Safety
/// `group` must be live.
unsafe fn members(
    group: *const sys::rd_kafka_ConsumerGroupDescription_t,
    topic: Option<&str>,
) -> Vec<GroupMember> {
    // SAFETY: the group is live, and so are its members with their texts and assignments.
    unsafe {
        let member = |index| {
            let member = sys::rd_kafka_ConsumerGroupDescription_member(group, index);
            let assigned =
                sys::rd_kafka_MemberAssignment_partitions(sys::rd_kafka_MemberDescription_assignment(member));
            let of_topic = elements(assigned).filter(|it| Some(text((**it).topic).as_str()) == topic);
            let client_id = text(sys::rd_kafka_MemberDescription_client_id(member));
            let (client_id, only_topic) = client_id::split(&client_id);
            only_topic.zip(topic).is_none_or(|(only, topic)| only == topic).then(|| GroupMember {
                id: text(sys::rd_kafka_MemberDescription_consumer_id(member)),
                client_id: client_id.to_owned(),
                host: text(sys::rd_kafka_MemberDescription_host(member)),
                partitions: of_topic.map(|it| (*it).partition).collect(),
            })
        };
        (0..sys::rd_kafka_ConsumerGroupDescription_member_count(group)).filter_map(member).collect()
    }
}
