//! When a rule speaks up: once when it has held for long enough, once when it does not hold any more.

use std::time::Duration;

use tokio::time::Instant;

/// The state of one rule.
#[derive(Debug, Default)]
pub(super) struct Alarm {
    /// Since when it holds.
    since: Option<Instant>,
    is_firing: bool,
}

/// What changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Firing,
    Resolved,
}

impl Alarm {
    /// Takes in whether the rule holds now. What is not known changes nothing.
    pub(super) fn see(&mut self, now: Instant, holds: bool, lasting: Duration) -> Option<Change> {
        if !holds {
            self.since = None;
            return std::mem::take(&mut self.is_firing).then_some(Change::Resolved);
        }
        let since = *self.since.get_or_insert(now);
        if self.is_firing || now.saturating_duration_since(since) < lasting {
            return None;
        }
        self.is_firing = true;
        Some(Change::Firing)
    }

    /// It holds, and not yet for long enough.
    pub(super) fn is_pending(&self) -> bool {
        self.since.is_some() && !self.is_firing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_speaks_up_once_when_it_has_held_and_once_when_it_is_over() {
        let (start, lasting) = (Instant::now(), Duration::from_secs(120));
        let mut alarm = Alarm::default();
        let looks = [
            (0, true, None),
            (60, false, None),
            (70, true, None),
            (189, true, None),
            (190, true, Some(Change::Firing)),
            (200, true, None),
            (210, false, Some(Change::Resolved)),
            (220, false, None),
        ];
        for (second, holds, change) in looks {
            let now = start + Duration::from_secs(second);
            assert_eq!(alarm.see(now, holds, lasting), change, "{second}");
        }
        assert_eq!(alarm.see(start, true, Duration::ZERO), Some(Change::Firing), "at once");
    }
}
