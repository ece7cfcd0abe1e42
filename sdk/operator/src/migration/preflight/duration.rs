//! The check `duration`, which tells how long the migration goes on after its cutover.

use zms_core::migration::{Check, ClosingWaits, WriteFence};

use super::context::Context;

const NAME: &str = "duration";

pub(super) fn check(context: &Context<'_>, fence: &WriteFence) -> Check {
    let (settings, source, target) = (&context.shared.settings, context.source, context.target);
    let waits = ClosingWaits::of(context.state, fence, context.options.accepts_legacy);
    let append = ClosingWaits::append_time(settings);
    let seal =
        if fence.seal.is_some() { format!(", and for {append:?} after the seal") } else { String::new() };
    let lag = match waits.lag {
        Some(reason) => format!("{:?} (--replica-lag){seal}, because {reason}", settings.lag),
        None if fence.seal.is_some() => format!("{append:?}{seal}"),
        None => format!(
            "{append:?}, or up to {:?} (--replica-lag) unless its leaders confirm that every record is replicated",
            settings.lag
        ),
    };
    let linger = match waits.linger {
        Some(reason) if waits.lag.is_none() => {
            format!("; closing takes at least {:?} (--linger), because {reason}", settings.linger)
        }
        Some(_) => format!("; closing takes at least {:?} (--linger)", settings.linger),
        None => String::new(),
    };
    Check::pass(NAME, format!("once the traffic is on {target}, {source} is watched for {lag}{linger}"))
}
