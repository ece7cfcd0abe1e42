//! Lists a cluster's groups, with their members and offsets on every topic.

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
    time::Duration,
};

use rdkafka::client::ClientContext;
use zms_core::consumer::commit_metadata::{CommitMetadata, StartTag};

use super::{
    code::ErrorCode,
    group_offsets::with_offsets,
    groups::with_description,
    handle::Client,
    list::{elements, entry},
    raw::{array, error, pointers, succeeded, text},
    request::{Options, Queue},
    sys,
    timeout::milliseconds,
};
use crate::engine::inspect::{BrokerGroup, BrokerMember, Committer, GroupOffset};

/// Lists the consumer groups that this client may describe. Fails unless every broker responds.
pub(crate) fn group_names(
    client: &Client<impl ClientContext>,
    timeout: Duration,
) -> Result<BTreeSet<String>, ErrorCode> {
    let queue = Queue::new(client);
    let options =
        Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPS, timeout);
    // SAFETY: all arguments are alive, and the call copies the options.
    unsafe { sys::rd_kafka_ListConsumerGroups(client.native_ptr(), options.0, queue.0) };
    let event = queue.response(timeout)?;
    // SAFETY: the result and its arrays live as long as the event.
    unsafe {
        let result = sys::rd_kafka_event_ListConsumerGroups_result(event.0);
        if result.is_null() {
            return Err(ErrorCode::FAIL);
        }
        for failure in
            array(|count| sys::rd_kafka_ListConsumerGroups_result_errors(result, count).cast_const())
        {
            error(failure)?;
        }
        let groups = array(|count| sys::rd_kafka_ListConsumerGroups_result_valid(result, count).cast_const());
        Ok(groups.into_iter().map(|group| text(sys::rd_kafka_ConsumerGroupListing_group_id(group))).collect())
    }
}

/// Returns the protocol type of every group. Unlike [`group_names`], this includes groups that are not consumer groups.
pub(crate) fn protocol_types(
    client: &Client<impl ClientContext>,
    timeout: Duration,
) -> Result<BTreeMap<String, String>, ErrorCode> {
    let mut list = ptr::null();
    // SAFETY: the client is alive. The call sets `list` only to a list that the caller owns, also with a partial result.
    // Its array has the stated length, and no `err` field is read.
    unsafe {
        let code =
            sys::rd_kafka_list_groups(client.native_ptr(), ptr::null(), &raw mut list, milliseconds(timeout));
        if list.is_null() {
            return succeeded(code).and(Err(ErrorCode::FAIL));
        }
        let groups = pointers((*list).groups.cast_const(), (*list).group_cnt);
        let types = groups.map(|group| (text((*group).group), text((*group).protocol_type))).collect();
        sys::rd_kafka_group_list_destroy(list);
        succeeded(code).map(|()| types)
    }
}

/// Describes a group and fetches all of its offsets.
pub(crate) fn inspect_group(
    client: &Client<impl ClientContext>,
    name: &str,
    timeout: Duration,
) -> Result<BrokerGroup, ErrorCode> {
    // SAFETY: the description is alive during the closure.
    let description = with_description(client, name, timeout, |group| unsafe { described(group) });
    // Kafka 4 describes no group with the empty id, although it accepts its commits. librdkafka cannot parse
    // the members of a group whose assignor has a format of its own. The offsets of both still show their
    // topics.
    let has_unparsed_members = matches!(description, Err(ErrorCode::BAD_MESSAGE));
    let mut group = match description {
        Err(ErrorCode::INVALID_GROUP_ID | ErrorCode::BAD_MESSAGE) => {
            BrokerGroup { is_simple: true, ..BrokerGroup::default() }
        }
        description => description?,
    };
    // SAFETY: a null list requests every partition. The response's list is alive during the closure.
    unsafe { with_offsets(client, name, ptr::null(), timeout, |list| add_offsets(&mut group, list)) }??;
    if has_unparsed_members && group.offsets.is_empty() {
        return Err(ErrorCode::BAD_MESSAGE);
    }
    Ok(group)
}

/// # Safety
/// `group` must be live.
unsafe fn described(group: *const sys::rd_kafka_ConsumerGroupDescription_t) -> BrokerGroup {
    use sys::rd_kafka_consumer_group_state_t::RD_KAFKA_CONSUMER_GROUP_STATE_STABLE as STABLE;
    // SAFETY: the members and their assignments live as long as the group. librdkafka maps the state to its own enum.
    unsafe {
        let member = |index| {
            let member = sys::rd_kafka_ConsumerGroupDescription_member(group, index);
            let client_id = text(sys::rd_kafka_MemberDescription_client_id(member));
            let (client_id, only_topic) = crate::engine::client_id::split(&client_id);
            let mut found = BrokerMember {
                client_id: client_id.to_owned(),
                only_topic: only_topic.map(str::to_owned),
                host: text(sys::rd_kafka_MemberDescription_host(member)),
                ..BrokerMember::default()
            };
            let assignment = sys::rd_kafka_MemberDescription_assignment(member);
            for element in elements(sys::rd_kafka_MemberAssignment_partitions(assignment)) {
                found.assignment.entry(text((*element).topic)).or_default().push((*element).partition);
            }
            found
        };
        let count = sys::rd_kafka_ConsumerGroupDescription_member_count(group);
        BrokerGroup {
            members: (0..count).map(member).collect(),
            is_simple: sys::rd_kafka_ConsumerGroupDescription_is_simple_consumer_group(group) != 0,
            is_rebalancing: count > 0 && sys::rd_kafka_ConsumerGroupDescription_state(group) != STABLE,
            ..BrokerGroup::default()
        }
    }
}

/// # Safety
/// `list` must be null or live.
unsafe fn add_offsets(
    group: &mut BrokerGroup,
    list: *const sys::rd_kafka_topic_partition_list_t,
) -> Result<(), ErrorCode> {
    // SAFETY: null or live by contract.
    for element in unsafe { elements(list) } {
        // SAFETY: the element belongs to the list.
        let (topic, commit, epoch) = unsafe {
            (text((*element).topic), entry(element), sys::rd_kafka_topic_partition_get_leader_epoch(element))
        };
        succeeded(commit.error)?;
        let tag = StartTag::of_commit(commit.offset, &commit.metadata);
        let committer = if tag.is_some_and(|tag| tag.is_of_plain_group()) {
            // No client of the group has written it.
            Committer::Unknown
        } else if CommitMetadata::is_without_registry(&commit.metadata) {
            Committer::Other
        } else if CommitMetadata::decode(commit.offset, &commit.metadata).is_some() {
            Committer::Sdk
        } else if epoch >= 0 || !commit.metadata.is_empty() {
            Committer::Other
        } else {
            Committer::Unknown
        };
        if commit.offset >= 0 {
            let offsets = group.offsets.entry(topic).or_default();
            offsets.insert(commit.partition, GroupOffset { offset: commit.offset, committer });
        }
    }
    Ok(())
}
