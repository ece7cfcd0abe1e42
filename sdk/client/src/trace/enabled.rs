//! Spans that follow the OpenTelemetry conventions for messaging.

use opentelemetry::{
    Context, KeyValue, global,
    trace::{Link, SpanContext, SpanKind, Status, TraceContextExt, Tracer},
};

use super::{ConsumedRecord, PARENT, STATE, SendFailure, messaging_system, w3c};
use crate::message::{Message, Receipt};

/// The bytes that the trace header takes in the buffer pool: two copies, plus the overhead of any header.
pub(crate) const COST: usize = 2 * (PARENT.len() + 55) + 160;

/// `None`, because each send needs a span of its own.
pub(crate) const UNTRACED: Option<SendSpan> = None;

const SCOPE: &str = "zms-sdk";
const SYSTEM: &str = "messaging.system";

/// The span of a send. If it is dropped before [`end`](Self::end), it records the message as not sent.
pub(crate) struct SendSpan(Option<Context>);

/// The span of a handler call. It is the current span within the handler.
pub(crate) struct ProcessSpan(Context);

impl SendSpan {
    /// Continues the trace in the message's headers. If there is none, continues the caller's trace and adds the
    /// headers.
    pub(crate) fn begin(topic: &str, message: &mut Message) -> Self {
        let header = |name: &str| {
            let found = message.headers.iter().rfind(|header| header.name == name);
            found.and_then(|header| header.value.as_deref())
        };
        let named = header(PARENT);
        let is_new = named.is_none();
        let remote = named.and_then(|parent| w3c::span(parent, header(STATE)));
        let caller = Context::current();
        let parent = remote.map_or(caller, |remote| Context::new().with_remote_span_context(remote));
        let tracer = global::tracer(SCOPE);
        let builder = tracer
            .span_builder(format!("send {topic}"))
            .with_kind(SpanKind::Producer)
            .with_attributes(attributes("send", topic));
        let span = parent.with_span(builder.start_with_context(&tracer, &parent));
        let context = span.span().span_context().clone();
        if is_new && context.is_valid() {
            name_span(message, &context);
        }
        Self(Some(span))
    }

    /// Ends the span. Only now is its cluster certain, because the topic may migrate during the send.
    pub(crate) fn end<E: ToString>(
        &mut self,
        result: &Result<Receipt, E>,
        describe: impl FnOnce(&E) -> SendFailure<'_>,
    ) {
        let Some(context) = self.0.take() else { return };
        let span = context.span();
        match result {
            Ok(Receipt { cluster, partition, offset, .. }) => {
                span.set_attributes(place(cluster, *partition, *offset));
            }
            Err(error) => {
                let SendFailure { cluster, is_unknown } = describe(error);
                span.set_attributes(cluster.and_then(messaging_system).map(|it| KeyValue::new(SYSTEM, it)));
                let error_type = if is_unknown { "outcome_unknown" } else { "not_sent" };
                fail(&context, error_type, error.to_string());
            }
        }
        span.end();
    }
}

impl Drop for SendSpan {
    fn drop(&mut self) {
        if let Some(context) = self.0.take() {
            fail(&context, "not_sent", "not sent".to_owned());
            context.span().end();
        }
    }
}

impl ProcessSpan {
    /// Continues the trace of a single message. A batch starts a new trace, with a link to that of each message.
    pub(crate) fn begin<T>(messages: &[T], describe: impl Fn(&T) -> ConsumedRecord<'_>) -> Self {
        let tracer = global::tracer(SCOPE);
        let named = |message: &T| {
            let headers = describe(message).headers;
            w3c::span(headers.last(PARENT)?.value?, headers.last(STATE).and_then(|header| header.value))
        };
        let Some(first) = messages.first().map(&describe) else { return Self(Context::new()) };
        let topic = first.topic;
        let mut attributes = attributes("process", topic);
        attributes.push(KeyValue::new("messaging.consumer.group.name", first.group.to_owned()));
        attributes.extend(place(first.cluster, first.partition, Some(first.offset)));
        let builder = tracer.span_builder(format!("process {topic}")).with_kind(SpanKind::Consumer);
        let root = Context::new();
        let (parent, links) = if let [message] = messages {
            (named(message).map_or(root.clone(), |span| root.with_remote_span_context(span)), Vec::new())
        } else {
            let count = i64::try_from(messages.len()).unwrap_or(i64::MAX);
            attributes.push(KeyValue::new("messaging.batch.message_count", count));
            let links = messages.iter().filter_map(named);
            (root, links.map(|span| Link::new(span, Vec::new(), 0)).collect())
        };
        let span = builder.with_attributes(attributes).with_links(links).start_with_context(&tracer, &parent);
        Self(parent.with_span(span))
    }

    /// Calls a blocking handler within the span.
    pub(crate) fn call<T>(&self, handler: impl FnOnce() -> T) -> T {
        let _current = self.0.clone().attach();
        handler()
    }

    /// Ends the span. For a failed call, `failure` returns its `error.type` and description.
    pub(crate) fn end(self, failure: impl FnOnce() -> Option<(&'static str, String)>) {
        if let Some((error_type, description)) = failure() {
            fail(&self.0, error_type, description);
        }
        self.0.span().end();
    }
}

/// Replaces the message's trace headers by those of the current span, if there is one.
pub(super) fn name_current_span(message: &mut Message) {
    let current = Context::map_current(|context| context.span().span_context().clone());
    if current.is_valid() {
        message.headers.retain(|header| header.name != PARENT && header.name != STATE);
        name_span(message, &current);
    }
}

fn name_span(message: &mut Message, span: &SpanContext) {
    message.headers.push(header_of(PARENT, w3c::parent(span)));
    let state = span.trace_state().header();
    if !state.is_empty() {
        message.headers.push(header_of(STATE, state));
    }
}

fn fail(context: &Context, error_type: &'static str, description: String) {
    context.span().set_attribute(KeyValue::new("error.type", error_type));
    context.span().set_status(Status::error(description));
}

fn attributes(operation: &'static str, topic: &str) -> Vec<KeyValue> {
    vec![
        KeyValue::new("messaging.operation.name", operation),
        KeyValue::new("messaging.operation.type", operation),
        KeyValue::new("messaging.destination.name", topic.to_owned()),
    ]
}

fn place(cluster: &str, partition: i32, offset: Option<i64>) -> impl Iterator<Item = KeyValue> {
    let system = messaging_system(cluster);
    // The conventions have an offset only for Kafka.
    let offset_name = if system == Some("kafka") { "messaging.kafka.offset" } else { "zms.offset" };
    let attributes = [
        system.map(|system| KeyValue::new(SYSTEM, system)),
        Some(KeyValue::new("zms.cluster", cluster.to_owned())),
        Some(KeyValue::new("messaging.destination.partition.id", partition.to_string())),
        offset.map(|offset| KeyValue::new(offset_name, offset)),
    ];
    attributes.into_iter().flatten()
}

fn header_of(name: &str, value: String) -> crate::message::Header {
    crate::message::Header { name: name.to_owned(), value: Some(value.into()) }
}
