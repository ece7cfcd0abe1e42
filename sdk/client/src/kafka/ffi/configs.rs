//! Describes the configuration of topics and brokers, and alters that of a topic.

use std::{ffi::CString, ptr, time::Duration};

use rdkafka::client::ClientContext;

use super::{
    code::ErrorCode,
    event::{ClientError, Event},
    handle::Client,
    raw::{first, succeeded, take_error, text},
    request::{Options, Queue},
    sys,
};

/// The owner of a configuration.
#[derive(Clone, Copy)]
pub(crate) enum Resource<'a> {
    Topic(&'a str),
    Broker(i32),
}

/// One setting of a topic or broker.
#[derive(Clone)]
pub(crate) struct ConfigEntry {
    pub(crate) name: String,
    /// `None` when it is unset or sensitive.
    pub(crate) value: Option<String>,
    /// Set on the topic itself, not inherited from the broker.
    pub(crate) is_topic_override: bool,
}

/// A `DescribeConfigs` request in flight. Must be dropped before its client.
pub(crate) struct PendingConfigs {
    queue: Queue,
    timeout: Duration,
}

/// Requests a configuration, from `broker` if one is given.
pub(crate) fn describe_configs(
    client: &Client<impl ClientContext>,
    resource: Resource<'_>,
    broker: Option<i32>,
    timeout: Duration,
) -> Result<PendingConfigs, ErrorCode> {
    let mut resource = ConfigResource::new(resource)?;
    let queue = Queue::new(client);
    let options = Options::new(client, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS, timeout);
    options.set_broker(broker)?;
    // SAFETY: all four are alive; the call copies the resource and the options and answers with an event on `queue`.
    unsafe { sys::rd_kafka_DescribeConfigs(client.native_ptr(), &raw mut resource.0, 1, options.0, queue.0) };
    Ok(PendingConfigs { queue, timeout })
}

impl PendingConfigs {
    /// Waits for the response.
    pub(crate) fn response(self) -> Result<Vec<ConfigEntry>, ErrorCode> {
        const TOPIC: i32 = sys::rd_kafka_ConfigSource_t::RD_KAFKA_CONFIG_SOURCE_DYNAMIC_TOPIC_CONFIG as i32;
        let event = self.queue.response(self.timeout)?;
        // SAFETY: the result, its resource and that resource's `count` entries live as long as the event.
        unsafe {
            let result = sys::rd_kafka_event_DescribeConfigs_result(event.0);
            let resource = first(result, sys::rd_kafka_DescribeConfigs_result_resources)?;
            succeeded(sys::rd_kafka_ConfigResource_error(resource))?;
            let mut count = 0;
            let entries = sys::rd_kafka_ConfigResource_configs(resource, &raw mut count);
            let entry = |index| {
                let entry = *entries.add(index);
                let value = sys::rd_kafka_ConfigEntry_value(entry);
                let is_shown = !value.is_null() && sys::rd_kafka_ConfigEntry_is_sensitive(entry) == 0;
                ConfigEntry {
                    name: text(sys::rd_kafka_ConfigEntry_name(entry)),
                    value: is_shown.then(|| text(value)),
                    is_topic_override: sys::rd_kafka_ConfigEntry_source(entry) == TOPIC,
                }
            };
            Ok((0..count).map(entry).collect())
        }
    }
}

const ALTER: sys::rd_kafka_admin_op_t = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_INCREMENTALALTERCONFIGS;

/// Changes these settings of a topic in one request, and no others. `None` restores the cluster's default.
pub(crate) fn set_topic_settings(
    client: &Client<impl ClientContext>,
    topic: &str,
    settings: &[(&str, Option<&str>)],
    timeout: Duration,
) -> Result<(), ErrorCode> {
    alter_topic(client, topic, settings, false, timeout).map_err(|error| error.code)
}

/// Like [`set_topic_settings`], with the brokers' explanation of an error. It can also only validate the
/// request.
pub(crate) fn alter_topic(
    client: &Client<impl ClientContext>,
    topic: &str,
    settings: &[(&str, Option<&str>)],
    validate_only: bool,
    timeout: Duration,
) -> Result<(), ClientError> {
    let options = Options::new(client, ALTER, timeout);
    options.set_validate_only(validate_only)?;
    alter(client, topic, settings, &options, timeout)
}

/// Checks that [`set_topic_settings`] would succeed, on `broker` if one is given.
pub(crate) fn validate_topic_settings(
    client: &Client<impl ClientContext>,
    topic: &str,
    settings: &[(&str, Option<&str>)],
    broker: Option<i32>,
    timeout: Duration,
) -> Result<(), ErrorCode> {
    let options = Options::new(client, ALTER, timeout);
    options.set_validate_only(true)?;
    options.set_broker(broker)?;
    alter(client, topic, settings, &options, timeout).map_err(|error| error.code)
}

fn alter(
    client: &Client<impl ClientContext>,
    topic: &str,
    settings: &[(&str, Option<&str>)],
    options: &Options,
    timeout: Duration,
) -> Result<(), ClientError> {
    let mut change = ConfigResource::new(Resource::Topic(topic))?;
    settings.iter().try_for_each(|(name, value)| change.add(name, *value))?;
    let queue = Queue::new(client);
    // SAFETY: all four are alive; the call copies the change and the options and answers with an event on `queue`.
    unsafe {
        sys::rd_kafka_IncrementalAlterConfigs(client.native_ptr(), &raw mut change.0, 1, options.0, queue.0);
    }
    alter_result(&queue.response(timeout)?)
}

/// Returns the result of the request's only resource.
fn alter_result(event: &Event) -> Result<(), ClientError> {
    // SAFETY: the event is alive. Its result, which is null for another event type, the resource and the error text live as long.
    let (code, text) = unsafe {
        let result = sys::rd_kafka_event_IncrementalAlterConfigs_result(event.0);
        let resource = first(result, sys::rd_kafka_IncrementalAlterConfigs_result_resources)?;
        (
            sys::rd_kafka_ConfigResource_error(resource),
            text(sys::rd_kafka_ConfigResource_error_string(resource)),
        )
    };
    succeeded(code).map_err(|code| {
        tracing::debug!(%code, text, "cannot alter the topic configuration");
        ClientError { text, ..code.into() }
    })
}

struct ConfigResource(*mut sys::rd_kafka_ConfigResource_t);

impl ConfigResource {
    fn new(resource: Resource<'_>) -> Result<Self, ErrorCode> {
        use sys::rd_kafka_ResourceType_t::{RD_KAFKA_RESOURCE_BROKER, RD_KAFKA_RESOURCE_TOPIC};
        let (kind, name) = match resource {
            Resource::Topic(topic) => (RD_KAFKA_RESOURCE_TOPIC, CString::new(topic)),
            Resource::Broker(id) => (RD_KAFKA_RESOURCE_BROKER, CString::new(id.to_string())),
        };
        let name = name.map_err(|_| ErrorCode::INVALID_ARGUMENT)?;
        // SAFETY: the name lives through the call, which copies it.
        let created = unsafe { sys::rd_kafka_ConfigResource_new(kind, name.as_ptr()) };
        if created.is_null() { Err(ErrorCode::INVALID_ARGUMENT) } else { Ok(Self(created)) }
    }

    fn add(&self, name: &str, value: Option<&str>) -> Result<(), ErrorCode> {
        use sys::rd_kafka_AlterConfigOpType_t::{
            RD_KAFKA_ALTER_CONFIG_OP_TYPE_DELETE as DELETE, RD_KAFKA_ALTER_CONFIG_OP_TYPE_SET as SET,
        };
        let text = |text: &str| CString::new(text).map_err(|_| ErrorCode::INVALID_ARGUMENT);
        let (name, value) = (text(name)?, value.map(text).transpose()?);
        let operation = if value.is_some() { SET } else { DELETE };
        let value = value.as_ref().map_or(ptr::null(), |value| value.as_ptr());
        // SAFETY: the change is alive, and the texts live through the call, which copies them; an error is the caller's.
        unsafe {
            take_error(sys::rd_kafka_ConfigResource_add_incremental_config(
                self.0,
                name.as_ptr(),
                operation,
                value,
            ))
        }
    }
}

impl Drop for ConfigResource {
    fn drop(&mut self) {
        // SAFETY: made by `new`, destroyed once.
        unsafe { sys::rd_kafka_ConfigResource_destroy(self.0) }
    }
}
