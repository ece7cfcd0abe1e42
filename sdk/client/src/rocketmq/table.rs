//! Reads a broker's table of topics or of groups.
//!
//! From release 5.3.4, a broker logs an error with a stack trace if such a request has fields, but none that
//! asks for a page. A signature is a field, so a client with an access key reads pages. Others read the whole
//! table at once.

use std::collections::BTreeMap;

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    broker::Broker,
    error::unreported,
    protocol::{
        code::request,
        frame::{Frame, Request},
        json, release,
    },
};
use crate::engine::EngineError;

/// The request for one kind of table.
#[derive(Clone, Copy)]
pub(super) struct Table {
    code: i32,
    /// The request's field for the index of a page's first entry.
    start_field: &'static str,
    /// The response's field for the number of all entries.
    total_field: &'static str,
}

impl Table {
    pub(super) const TOPICS: Self =
        Self { code: request::ALL_TOPICS, start_field: "topicSeq", total_field: "totalTopicNum" };
    pub(super) const GROUPS: Self =
        Self { code: request::ALL_GROUPS, start_field: "groupSeq", total_field: "totalGroupNum" };
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page<T> {
    #[serde(rename = "topicConfigTable", alias = "subscriptionGroupTable")]
    entries: Option<BTreeMap<String, T>>,
    /// Changes with the table.
    data_version: Option<Value>,
}

impl Broker {
    pub(super) async fn table<T: DeserializeOwned>(
        &self,
        table: Table,
    ) -> Result<BTreeMap<String, T>, EngineError> {
        if self.connection.signs_requests()
            && let Some(entries) = self.all_pages(table).await?
        {
            return Ok(entries);
        }
        self.entries(&self.connection.call(Request::new(table.code)).await?)
    }

    /// Returns `None` unless the pages are known to add up to one state of the table.
    async fn all_pages<T: DeserializeOwned>(
        &self,
        table: Table,
    ) -> Result<Option<BTreeMap<String, T>>, EngineError> {
        let mut entries = BTreeMap::new();
        let mut first_version: Option<Value> = None;
        loop {
            let start = entries.len();
            let mut request = Request::new(table.code).field(table.start_field, start);
            if let Some(version) = &first_version {
                request = request.field("dataVersion", version);
            }
            let response = self.connection.call(request).await?;
            if start == 0 && response.release.is_in(..release::V5_3_4) {
                return self.entries(&response).map(Some);
            }
            let page: Page<T> = json::parse(&response.body)?;
            let (Some(found), Some(version), Ok(total)) =
                (page.entries, page.data_version, response.field::<usize>(table.total_field))
            else {
                return Ok(None);
            };
            entries.extend(found);
            let has_changed = *first_version.get_or_insert_with(|| version.clone()) != version;
            if has_changed || entries.len() == start {
                return Ok(None);
            }
            if entries.len() >= total {
                return Ok(Some(entries));
            }
        }
    }

    fn entries<T: DeserializeOwned>(&self, response: &Frame) -> Result<BTreeMap<String, T>, EngineError> {
        let page: Page<T> = json::parse(&response.body)?;
        page.entries.ok_or_else(|| unreported(&self.name, "its topics or groups"))
    }
}
