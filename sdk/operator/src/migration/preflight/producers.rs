//! Finds writes to the source that no registered producer explains.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zms_core::{
    metadata::{Format, path},
    migration::{Check, Mode, Remedy, Risk},
    stats::statistics::is_internal,
    zmsctl,
};

use super::context::{Context, RECENT};
use crate::migration::text::unreadable;

pub(super) const NAME: &str = "producers";
/// A producer that has been silent for this long may have exited, so it only causes a warning.
const SILENCE: Duration = Duration::from_secs(4);
const LIMIT: &str = "unregistered producers beside registered ones, of which some discard what the fence rejects, \
                     such as Connect with errors.tolerance=all";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) enum Activity {
    None,
    Registered,
    /// There are recent records, but none arrived during the check.
    Recent,
    Ongoing,
}

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    // The producers of statistics topics follow the registry without registering.
    if context.is_forced() || is_internal(context.topic.as_str()) {
        return Vec::new();
    }
    let (source, minutes) = (context.source, RECENT.as_secs() / 60);
    if let Some(period) = context.options.awaits_producers() {
        return vec![awaited(context, period)];
    }
    let stop = |can_await, may_be_java| Remedy::StopProducers {
        target: context.target.clone(),
        can_await,
        may_be_java,
    };
    let remedy = stop(false, false);
    let consequence =
        format!("an unregistered producer stays on the source, where {}", context.effect_on_producers());
    vec![match observe(context).await {
        Err(error) => unreadable(NAME, "the recent writes", source, &error),
        Ok(Activity::None) => {
            Check::pass(NAME, format!("no record on {source} is dated within the last {minutes} minutes"))
        }
        Ok(Activity::Registered) => registered(context),
        Ok(Activity::Recent) => {
            let detail = format!(
                "records were written in the last {minutes} minutes and no producer is registered, which is harmless if \
                 the writer has exited; {consequence}"
            );
            Check::warn(NAME, detail, remedy)
        }
        Ok(Activity::Ongoing) => {
            let detail =
                format!("records are arriving on {source} and no producer is registered; {consequence}");
            if may_have_java_producers(context) {
                Check::warn(
                    NAME,
                    format!("{detail}; ZMS's Java producers follow even without a registration"),
                    remedy,
                )
            } else {
                let can_wait =
                    context.options.clone().await_producers(Duration::MAX).awaits_producers().is_some();
                Check::block(NAME, detail, stop(can_wait, has_zms_format(context)))
                    .unless_accepted(Risk::StrandedProducers)
            }
        }
    }]
}

pub(super) fn registered(context: &Context<'_>) -> Check {
    let detail =
        format!("registered producers are running: {}", zmsctl!("clients --topic {}", context.topic));
    Check::pass(NAME, detail).limited(LIMIT)
}

fn awaited(context: &Context<'_>, period: Duration) -> Check {
    let Context { source, target, .. } = *context;
    let detail = format!(
        "{source} stays open after the cutover until it has had no write for {period:?}. The records of a plain \
         producer may be handled out of order, and plain groups cannot restart before then"
    );
    Check::warn(NAME, detail, format!("point each plain producer to {target} after the cutover"))
}

/// ZMS's Java producer does not register again after a session expiry, and only at its next send after a route change.
fn may_have_java_producers(context: &Context<'_>) -> bool {
    // A new entry has version 1 if it was created empty and then filled: by ZMS's console, or on ZooKeeper 3.4.
    let has_changed = context.state.topic.as_ref().is_some_and(|entry| entry.version > 1);
    context.options.accepts_legacy
        || (context.options.mode == Mode::Strict && has_changed && has_zms_format(context))
}

fn has_zms_format(context: &Context<'_>) -> bool {
    context.state.topic.as_ref().is_some_and(|entry| entry.value.format() == Format::Properties)
}

/// Watches the log end offsets until they advance or the last record is older than [`SILENCE`].
pub(super) async fn observe(context: &Context<'_>) -> Result<Activity, String> {
    let has_recent = !context.written_recently().await?.is_empty();
    if !context.state.producers.is_empty() {
        return Ok(if has_recent { Activity::Registered } else { Activity::None });
    }
    let before = context.ends(context.source).await?;
    let deadline = Instant::now() + SILENCE;
    loop {
        sleep(POLL_INTERVAL).await;
        let is_over =
            !has_recent || Instant::now() >= deadline || context.written_within(SILENCE).await?.is_empty();
        let now = context.read_high_watermarks().await?;
        if context.registrations(&path::topic(context.topic)).await.is_some_and(|it| !it.is_empty()) {
            return Ok(Activity::Registered);
        }
        if now.iter().zip(&before).any(|(now, before)| *now > before.high) {
            return Ok(Activity::Ongoing);
        }
        if is_over {
            return Ok(if has_recent { Activity::Recent } else { Activity::None });
        }
    }
}
