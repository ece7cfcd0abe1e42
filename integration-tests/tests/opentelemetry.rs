//! A trace propagates from the producer to the handler, and on to the handler's sends.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::{collections::BTreeMap, time::Duration};

use opentelemetry::{
    Context, global,
    trace::{FutureExt, SpanId, SpanKind, Status, TraceContextExt, TraceId, Tracer},
};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use zms_integration_tests::{recorder::Recorder, wait::eventually_some};
use zms_sdk::{Delivery, Message, Outcome, testing::Sandbox};

/// Waits for `count` spans of a trace, and returns them by name.
async fn spans(exporter: &InMemorySpanExporter, trace: TraceId, count: usize) -> BTreeMap<String, SpanData> {
    let spans = eventually_some("all spans end", async || {
        let mut spans = exporter.get_finished_spans().unwrap();
        spans.retain(|span| span.span_context.trace_id() == trace);
        (spans.len() >= count).then_some(spans)
    })
    .await;
    spans.into_iter().map(|span| (span.name.to_string(), span)).collect()
}

fn attribute(span: &SpanData, name: &str) -> String {
    let found = span.attributes.iter().find(|attribute| attribute.key.as_str() == name);
    found.map_or_default(|attribute| attribute.value.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn trace_propagates_through_a_message_and_its_handler() {
    let exporter = InMemorySpanExporter::default();
    global::set_tracer_provider(SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build());
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    for (topic, group) in [("orders", "billing"), ("invoices", "mail"), ("archive", "audit")] {
        sandbox.topic(topic, 1, "a").await.unwrap();
        sandbox.group(group, topic).await.unwrap();
    }
    let zms = sandbox.connect().await.unwrap();
    let sender = zms.clone();
    let bill = move |order: Delivery| {
        let zms = sender.clone();
        async move {
            order.send("archive", Message::from(&order));
            zms.send("invoices", Message::new("please pay")).await.map(drop)
        }
    };
    let _billing = zms.subscribe("billing").handle(bill).await.unwrap();
    let refuse = |_: Delivery| Outcome::RetryAfter(Duration::from_secs(600));
    let _mail = zms.subscribe("mail").handle_blocking(refuse).await.unwrap();

    let tracer = global::tracer("tests");
    let request = Context::new().with_span(tracer.start("request"));
    let receipt = zms.send("orders", Message::new("paid")).with_context(request.clone()).await.unwrap();
    request.span().end();

    let spans = spans(&exporter, request.span().span_context().trace_id(), 6).await;
    let mut parent = SpanId::INVALID;
    for (name, kind) in [
        ("request", SpanKind::Internal),
        ("send orders", SpanKind::Producer),
        ("process orders", SpanKind::Consumer),
        ("send invoices", SpanKind::Producer),
        ("process invoices", SpanKind::Consumer),
    ] {
        let span = &spans[name];
        assert_eq!((span.parent_span_id, &span.span_kind), (parent, &kind), "{name}");
        assert_eq!(attribute(span, "messaging.system"), if name == "request" { "" } else { "kafka" });
        parent = span.span_context.span_id();
    }
    let handled = &spans["process orders"];
    assert_eq!(spans["send archive"].parent_span_id, handled.span_context.span_id());
    assert_eq!(attribute(handled, "messaging.consumer.group.name"), "billing");
    assert_eq!(attribute(handled, "messaging.kafka.offset"), receipt.offset.unwrap().to_string());
    assert_eq!(attribute(&spans["send orders"], "zms.cluster"), "a");
    assert_eq!(handled.status, Status::Unset);
    assert!(matches!(spans["process invoices"].status, Status::Error { .. }));
    assert_eq!(attribute(handled, "error.type"), "");
    assert_eq!(attribute(&spans["process invoices"], "error.type"), "retry");

    let request = Context::new().with_span(tracer.start("request"));
    let to_missing_partition = zms.send("orders", Message::new("paid").partition(9));
    to_missing_partition.with_context(request.clone()).await.unwrap_err();
    let failed = self::spans(&exporter, request.span().span_context().trace_id(), 1).await;
    assert_eq!(attribute(&failed["send orders"], "error.type"), "not_sent");
    zms.close(Duration::from_secs(10)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_traceparent_header_is_kept() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    sandbox.topic("audits", 1, "a").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let handled = Recorder::new();
    let _reading = handled.attach(zms.standalone("audits")).await;
    let parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    zms.send("audits", Message::new("paid").header("traceparent", parent)).await.unwrap();
    let message = handled.at_least(1).await.remove(0);
    let parents = message.headers().iter().filter(|header| header.name == "traceparent");
    let parents: Vec<_> = parents.map(|header| header.value.unwrap()).collect();
    assert_eq!(parents, [parent.as_bytes()]);
    zms.close(Duration::from_secs(10)).await.unwrap();
}
