//! Notices that some clients of a producer cannot connect to brokers that serve its other clients.

use std::time::{Duration, Instant};

/// The producer asks for the metadata of a waiting topic every five seconds, so a client that is connected
/// has an answer of at most this age.
const RECENT_ANSWER: Duration = Duration::from_secs(10);

/// What is known about one client.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientState {
    pub(super) is_stalled: bool,
    pub(super) has_connection_errors: bool,
    pub(super) answered_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Lockout {
    /// Since when a client has been stalled with connection errors.
    cut_off_since: Option<Instant>,
    /// Since when another client has been served meanwhile. In an outage, none is.
    proven_since: Option<Instant>,
}

impl ClientState {
    pub(super) fn is_cut_off(&self) -> bool {
        self.is_stalled && self.has_connection_errors
    }
}

impl Lockout {
    /// Returns how long a client has been locked out, or zero if none is.
    pub(super) fn update(&mut self, clients: &[ClientState], now: Instant) -> Duration {
        let is_cut_off = clients.iter().any(ClientState::is_cut_off);
        self.cut_off_since = is_cut_off.then(|| self.cut_off_since.unwrap_or(now));
        let is_served = |client: &ClientState| {
            let answer = client.answered_at.zip(self.cut_off_since);
            // An older answer may precede an outage that affects all clients.
            let proves_service = |(answered_at, cut_off_since): (Instant, Instant)| {
                answered_at >= cut_off_since && now - answered_at < RECENT_ANSWER
            };
            !client.is_stalled && answer.is_some_and(proves_service)
        };
        self.proven_since = clients.iter().any(is_served).then(|| self.proven_since.unwrap_or(now));
        self.proven_since.map_or(Duration::ZERO, |since| now - since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_in_which_another_client_is_served_counts() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let cut_off = ClientState { is_stalled: true, has_connection_errors: true, answered_at: Some(at(0)) };
        let idle = |answer| ClientState { is_stalled: false, answered_at: Some(at(answer)), ..cut_off };
        let slow = ClientState { has_connection_errors: false, ..cut_off };
        let mut lockout = Lockout::default();
        for (second, clients, expected) in [
            (1, [cut_off, idle(0)], 0),
            (30, [cut_off, idle(0)], 0),
            (40, [cut_off, idle(40)], 0),
            (46, [cut_off, idle(45)], 6),
            (60, [cut_off, idle(45)], 0),
            (61, [slow, idle(61)], 0),
            (70, [slow, idle(70)], 0),
        ] {
            assert_eq!(lockout.update(&clients, at(second)).as_secs(), expected, "at {second} s");
        }
    }
}
