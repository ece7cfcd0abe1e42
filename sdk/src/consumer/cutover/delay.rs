//! Tells of messages that hold a move up.

use std::time::{Duration, Instant};

use tracing::warn;
use zms_core::{migration::Record, routing::route::GroupRoute};

use crate::consumer::status::inspection::DrainLag;

/// A position that stands still for so long while a move waits for it is told of. Most handlers take less.
const LONG: Duration = Duration::from_secs(10);

/// The first position that a move waits for here, since when, and whether that was told.
#[derive(Default)]
pub(super) struct Delay(Option<(DrainLag, Instant, bool)>);

impl Delay {
    pub(super) fn look(&mut self, route: &GroupRoute, record: &Record, behind: Option<DrainLag>) {
        let now = Instant::now();
        let known = self.0.take().filter(|(known, ..)| Some(known) == behind.as_ref());
        let Some(behind) = behind else { return };
        let (_, since, told) = known.unwrap_or_else(|| (behind.clone(), now, false));
        let is_long = now.saturating_duration_since(since) >= LONG;
        if is_long && !told {
            warn!(group = %route.group, topic = %route.topic, id = record.id, phase = %record.phase,
                  partition = behind.partition, offset = behind.position, mark = behind.mark, suspended = route.suspended,
                  "the topic's move waits for this message to be handled; inspect() shows why it is not");
        }
        self.0 = Some((behind, since, told || is_long));
    }
}
