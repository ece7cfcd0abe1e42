//! Starts and controls a subscription, with arguments in text form.

use zms_core::metadata::input;
use zms_sdk::{
    RetryPolicy, Subscription,
    consumer::{ConsumeFrom, SeekTo},
};
use zms_sdk_client::consumer::ExternalWorker;

use crate::{
    assignment::{self, StartCall},
    client::{Client, Settings},
    failure::{Failure, FailureKind},
};

/// Joins `group`. `settings` are those of the `[consumer]` section, and `batch`, `batch_wait`, `broadcast`,
/// `consume_from`, `instance_id`, `timeout`, `until_permanent` and any number of `tag`. Each `handler` names
/// a topic that has its own. Each `callback` names one whose calls go to `start_call`: `on_assignment` or
/// `start_offsets`.
///
/// # Errors
/// Fails if a setting is invalid or the group cannot be resolved.
pub async fn subscribe(
    client: Client,
    group: String,
    settings: Settings,
    start_worker: impl Fn(ExternalWorker) + Send + Sync + 'static,
    start_call: Option<StartCall>,
) -> Result<Subscription, Failure> {
    let mut subscriber = client.zms.subscribe(&group);
    let mut batch = None;
    let mut tags = Vec::new();
    let mut handled = Vec::new();
    let mut others = Vec::new();
    for (name, value) in settings {
        let invalid =
            |expected| Failure::new(FailureKind::Config, format!("{name} must be {expected}, not {value}"));
        match name.as_str() {
            "batch" => batch = Some(value.parse().map_err(|_| invalid("a positive number"))?),
            "batch_wait" => {
                subscriber =
                    subscriber.batch_wait(input::duration(&value).ok_or_else(|| invalid("a duration"))?);
            }
            "broadcast" => {
                if input::flag(&value).ok_or_else(|| invalid("true or false"))? {
                    subscriber = subscriber.broadcast();
                }
            }
            "consume_from" => {
                let start = value.parse().map_err(|_| invalid("earliest, latest or a time"))?;
                subscriber = subscriber.consume_from(start);
            }
            "timeout" => {
                let timeout = input::duration(&value).filter(|timeout| !timeout.is_zero());
                subscriber = subscriber.timeout(timeout.ok_or_else(|| invalid("a positive duration"))?);
            }
            "instance_id" => subscriber = subscriber.instance_id(value),
            "callback" => {
                let installed =
                    start_call.clone().and_then(|start| assignment::install(subscriber, &value, start));
                subscriber = installed.ok_or_else(|| invalid("on_assignment or start_offsets"))?;
            }
            "until_permanent" => {
                if input::flag(&value).ok_or_else(|| invalid("true or false"))? {
                    subscriber = subscriber.retry(RetryPolicy::until_permanent());
                }
            }
            "handler" => handled.push(value),
            "tag" => tags.push(value),
            _ => others.push((name, value)),
        }
    }
    if !handled.is_empty() {
        if others.iter().any(|(name, _)| name == "topics") {
            return Err(Failure::new(
                FailureKind::Config,
                "leave out topics, because the handlers name them",
            ));
        }
        handled.sort();
        subscriber = subscriber.topics(handled);
    }
    if !tags.is_empty() {
        subscriber = subscriber.tags(tags);
    }
    Ok(subscriber.with_settings(&others)?.handle_external(batch, start_worker).await?)
}

/// Pauses or resumes `partitions`, or the whole subscription for `None`.
pub fn set_paused(subscription: &Subscription, partitions: Option<&[i32]>, is_paused: bool) {
    match (partitions, is_paused) {
        (None, true) => subscription.pause(),
        (None, false) => subscription.resume(),
        (Some(partitions), true) => subscription.pause_partitions(partitions),
        (Some(partitions), false) => subscription.resume_partitions(partitions),
    }
}

/// Seeks to an offset, or to a value of `consume_from`, and returns the new offset. Only a group with several
/// topics needs `topic`.
///
/// # Errors
/// Fails if `to` is invalid, or the partition is not assigned to this member.
pub async fn seek(
    subscription: &Subscription,
    topic: Option<&str>,
    partition: i32,
    to: &str,
) -> Result<i64, Failure> {
    let target = match (to.parse::<i64>(), to.parse::<ConsumeFrom>()) {
        (Ok(offset @ 0..), _) => SeekTo::Offset(offset),
        (Err(_), Ok(ConsumeFrom::Earliest)) => SeekTo::Earliest,
        (Err(_), Ok(ConsumeFrom::Latest)) => SeekTo::Latest,
        (Err(_), Ok(ConsumeFrom::Timestamp(time))) => SeekTo::Timestamp(time),
        _ => {
            let message = format!("a seek needs an offset, a time, earliest or latest, not {to}");
            return Err(Failure::new(FailureKind::Config, message));
        }
    };
    Ok(match topic {
        Some(topic) => subscription.seek_topic(topic, partition, target).await?,
        None => subscription.seek(partition, target).await?,
    })
}
