//! Stores a group's first assignment on the name servers, because commits have no metadata to carry it.
//!
//! Without it, a member of a new group would take another member's commits for an older group's, and start at the log start
//! in spite of `consumeFrom`. That is also the outcome if the name servers do not respond.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::timeout;
use zms_core::consumer::commit_metadata::{CommitContext, GroupStart};

use super::shared::Shared;
use crate::{
    engine::CommittedOffset,
    rocketmq::{
        connection::Connection,
        protocol::{code::request, frame::Request},
    },
};

/// A stored format: the key is `<topic>@<group>`, and the value is `zms1` commit metadata.
pub(in crate::rocketmq) const NAMESPACE: &str = "ZMS_GROUP_STARTS";
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct GroupStartStore {
    /// The last start that this consumer has read or tried to write.
    known: Mutex<Option<GroupStart>>,
}

impl GroupStartStore {
    /// Returns the start in the metadata of `offsets`, if it must be written.
    pub(super) fn unwritten(&self, offsets: &[CommittedOffset]) -> Option<GroupStart> {
        let start =
            offsets.iter().find_map(|it| CommitContext::decode(it.offset, &it.metadata).group_start)?;
        (self.known.lock().replace(start) != Some(start)).then_some(start)
    }
}

impl Shared {
    pub(super) async fn write_group_start(&self, start: GroupStart) {
        let value = CommitContext { group_start: Some(start), ..CommitContext::default() }.append_to(0, "");
        let request = self.start_request(request::PUT_VALUE).field("value", value);
        let write = async |server: Arc<Connection>| server.call(request.clone()).await;
        if !matches!(timeout(TIMEOUT, self.cluster.on_name_servers(write)).await, Ok(Ok(_))) {
            tracing::debug!(group = self.group, "cannot store the group's start");
        }
    }

    /// Returns the start as commit metadata, which is empty if it is unknown.
    pub(super) async fn read_group_start(&self) -> String {
        let read = async |server: Arc<Connection>| {
            let response = server.request(self.start_request(request::GET_VALUE)).await?;
            Ok(response.field::<String>("value").unwrap_or_default())
        };
        let found = timeout(TIMEOUT, self.cluster.on_name_servers(read)).await;
        let metadata = found.into_iter().flatten().flatten().find(|it| !it.is_empty()).unwrap_or_default();
        if let Some(start) = CommitContext::decode(0, &metadata).group_start {
            *self.group_start.known.lock() = Some(start);
        }
        metadata
    }

    fn start_request(&self, code: i32) -> Request {
        Request::new(code)
            .field("namespace", NAMESPACE)
            .field("key", format!("{}@{}", self.topic, self.group))
    }
}
