//! Starts a subscription from settings in text form.

use zms_core::metadata::input;
use zms_sdk::{
    Subscription,
    consumer::{ConsumeFrom, ExternalWorker},
};

use crate::{
    client::{Client, Settings},
    failure::{Failure, FailureKind},
};

/// Joins `group`. `settings` are those of the `[consumer]` section, and `batch`, `batch_wait`, `broadcast`,
/// `consume_from`, `instance_id` and any number of `tag`.
///
/// # Errors
/// Fails if a setting is invalid or the group cannot be resolved.
pub async fn subscribe(
    client: Client,
    group: String,
    settings: Settings,
    start_worker: impl Fn(ExternalWorker) + Send + Sync + 'static,
) -> Result<Subscription, Failure> {
    let mut subscriber = client.zms.subscribe(&group);
    let mut batch = None;
    let mut tags = Vec::new();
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
                subscriber = subscriber.consume_from(match value.as_str() {
                    "earliest" => ConsumeFrom::Earliest,
                    "latest" => ConsumeFrom::Latest,
                    _ => return Err(invalid("earliest or latest")),
                });
            }
            "instance_id" => subscriber = subscriber.instance_id(value),
            "tag" => tags.push(value),
            _ => others.push((name, value)),
        }
    }
    if !tags.is_empty() {
        subscriber = subscriber.tags(tags);
    }
    Ok(subscriber.with_settings(&others)?.handle_external(batch, start_worker).await?)
}
