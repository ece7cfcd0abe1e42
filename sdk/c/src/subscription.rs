//! Subscribing, and the control of a subscription.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, BufMut};
use zms_bindings::{AssignmentCall, StartCall, seek, set_paused, subscribe};

use crate::{
    client::Client,
    encoding::{self, Slice, put_field},
    events::{Queue, Task, Value, start},
    worker::Worker,
};

/// A running subscription.
#[derive(Debug)]
pub struct Subscription(Arc<zms_sdk::Subscription>);

/// One call of the callback for assignments or for start offsets.
#[derive(Debug)]
pub struct Assignment(AssignmentCall);

/// Joins a group. The result is a [`Subscription`], and each new [`Worker`] is an event with `workers_token`.
/// Unless `assignments_token` is null, each [`Assignment`] is an event with that token.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_subscribe(
    token: u64,
    client: &Client,
    group: Slice,
    settings: Slice,
    workers_token: u64,
    assignments_token: Option<&u64>,
) -> *mut Task {
    let start_call = assignments_token.map(|&token| -> StartCall {
        Arc::new(move |call: AssignmentCall| {
            Queue::Results.events().push((token, Ok(assignment_event(call))));
        })
    });
    let start_worker =
        move |worker| Queue::Results.events().push((workers_token, Ok(Value::handle(Worker::new(worker)))));
    // SAFETY: by contract.
    let subscribing = unsafe {
        subscribe(
            client.0.clone(),
            group.text(),
            encoding::settings(settings.bytes()),
            start_worker,
            start_call,
        )
    };
    start(token, async { Ok(Value::handle(Subscription(Arc::new(subscribing.await?)))) })
}

fn assignment_event(call: AssignmentCall) -> Value {
    let mut change = Vec::new();
    for text in [call.kind(), call.change.cluster.as_str(), call.change.topic.as_str()] {
        put_field(&mut change, Some(text.as_bytes()));
    }
    change.put_i64_le(call.asks_for_offsets().into());
    for (partition, log_id) in call.change.partitions.iter().zip(&call.change.log_ids) {
        change.put_i64_le((*partition).into());
        put_field(&mut change, Some(log_id.as_bytes()));
    }
    Value::Assignment(Box::into_raw(Box::new(Assignment(call))).expose_provenance(), change)
}

/// Waits until the SDK no longer waits for the call.
#[unsafe(no_mangle)]
pub extern "C" fn zms_assignment_await_expiry(token: u64, assignment: &Assignment) -> *mut Task {
    let abandoned = assignment.0.abandoned();
    start(token, async {
        abandoned.await;
        Ok(Value::None)
    })
}

/// Adds the start offset of a log to the call's result.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_assignment_add_offset(assignment: &mut Assignment, log_id: Slice, offset: i64) {
    // SAFETY: by contract.
    assignment.0.add_offset(unsafe { log_id.text() }, offset);
}

/// Ends the call, and frees it. It has succeeded if `failure` is empty.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_assignment_end(assignment: *mut Assignment, failure: Slice) {
    // SAFETY: by contract.
    let failure = unsafe { failure.text() };
    // SAFETY: by contract.
    unsafe { Box::from_raw(assignment) }.0.finish(Some(failure).filter(|reason| !reason.is_empty()));
}

/// Pauses or resumes the listed partitions, or the whole subscription if there are none.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_subscription_pause(subscription: &Subscription, partitions: Slice, pause: bool) {
    // SAFETY: by contract.
    let mut buffer = unsafe { partitions.bytes() };
    let numbers = std::iter::from_fn(|| buffer.has_remaining().then(|| buffer.get_i64_le()));
    let partitions: Vec<i32> = numbers.filter_map(|number| number.try_into().ok()).collect();
    set_paused(&subscription.0, Some(&*partitions).filter(|it| !it.is_empty()), pause);
}

/// Seeks a partition. The result is the new offset as text.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_subscription_seek(
    token: u64,
    subscription: &Subscription,
    topic: Slice,
    partition: i32,
    to: Slice,
) -> *mut Task {
    let subscription = Arc::clone(&subscription.0);
    // SAFETY: by contract.
    let [topic, to] = [topic, to].map(|text| unsafe { text.text() });
    start(token, async move {
        let offset = seek(&subscription, Some(&*topic).filter(|it| !it.is_empty()), partition, &to).await?;
        Ok(Value::Text(offset.to_string().into()))
    })
}

/// Waits until the subscription has handled what its partitions have now.
#[unsafe(no_mangle)]
pub extern "C" fn zms_subscription_caught_up(token: u64, subscription: &Subscription) -> *mut Task {
    let subscription = Arc::clone(&subscription.0);
    start(token, async move { Ok(subscription.caught_up().await.map(|()| Value::None)?) })
}

/// Waits until the subscription has ended.
#[unsafe(no_mangle)]
pub extern "C" fn zms_subscription_ended(token: u64, subscription: &Subscription) -> *mut Task {
    let subscription = Arc::clone(&subscription.0);
    start(token, async move { Ok(subscription.ended().await.map(|()| Value::None)?) })
}

/// Shuts the subscription down.
#[unsafe(no_mangle)]
pub extern "C" fn zms_subscription_shutdown(
    token: u64,
    subscription: &Subscription,
    timeout_ms: u64,
) -> *mut Task {
    let subscription = Arc::clone(&subscription.0);
    start(token, async move {
        Ok(subscription.shutdown(Duration::from_millis(timeout_ms)).await.map(|()| Value::None)?)
    })
}

/// Frees a subscription.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn zms_subscription_free(subscription: *mut Subscription) {
    // SAFETY: by contract.
    drop(unsafe { Box::from_raw(subscription) });
}
