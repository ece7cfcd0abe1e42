//! The alert state of a rule: it fires once after its condition has held for the pending period, and resolves once.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct AlertState {
    /// When the condition became true.
    since: Option<Instant>,
    is_firing: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition {
    Firing,
    Resolved,
}

impl AlertState {
    /// Records whether the condition holds now. The caller skips this while the value is unknown.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        holds: bool,
        pending_period: Duration,
    ) -> Option<Transition> {
        if !holds {
            self.since = None;
            return std::mem::take(&mut self.is_firing).then_some(Transition::Resolved);
        }
        let since = *self.since.get_or_insert(now);
        if self.is_firing || now.saturating_duration_since(since) < pending_period {
            return None;
        }
        self.is_firing = true;
        Some(Transition::Firing)
    }

    /// Whether the condition holds, but not yet for the pending period.
    pub(crate) fn is_pending(&self) -> bool {
        self.since.is_some() && !self.is_firing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fires_once_after_the_pending_period_and_resolves_once() {
        let (start, pending_period) = (Instant::now(), Duration::from_secs(120));
        let mut alert = AlertState::default();
        let samples = [
            (0, true, None),
            (60, false, None),
            (70, true, None),
            (189, true, None),
            (190, true, Some(Transition::Firing)),
            (200, true, None),
            (210, false, Some(Transition::Resolved)),
            (220, false, None),
        ];
        for (second, holds, transition) in samples {
            let now = start + Duration::from_secs(second);
            assert_eq!(alert.update(now, holds, pending_period), transition, "{second}");
        }
        assert_eq!(alert.update(start, true, Duration::ZERO), Some(Transition::Firing), "at once");
    }
}
