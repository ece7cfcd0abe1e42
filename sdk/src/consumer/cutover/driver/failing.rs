//! Clients that cannot be opened, and clients that fail for good.

use std::{sync::Arc, time::Instant};

use tracing::error;

use super::{ClientState, Connected, Driver, PROVEN};
use crate::{
    consumer::{
        control::{context::Phase, stop::StopDeadline},
        cutover::switch::Leave,
        member::{close::REJOIN_TIMEOUT, connect::Connecting},
        status::{error::Fault, health::PersistentFailureKind},
    },
    engine::EngineError,
};

impl Driver {
    pub(super) fn refused(&mut self, mut away: Connecting, reason: String) -> ClientState {
        let stats = &self.context.shared.stats;
        stats.open_failures.increment();
        if away.failures == 0 {
            let (group, cluster) = (&away.target.group, &away.target.cluster.name);
            error!(%group, %cluster, reason, "no client can be opened; trying again, ever more slowly");
        }
        away.back_off();
        let cluster = &away.target.cluster.name;
        self.context.health_monitor.fail(PersistentFailureKind::Refused, cluster, &reason, Instant::now());
        self.context.view().failure = Some(reason.clone());
        self.context.enter(Phase::Refused(reason));
        let hopeless = away.since.elapsed() >= self.options.departure.unreachable;
        match self.itinerary.next_if(hopeless) {
            Some(next) => {
                self.count_switch(&away.target, &next, Leave::Unreachable { left: None });
                self.pools.extend(away.pool.map(|pool| *pool));
                ClientState::Connecting(Connecting::towards(next, true))
            }
            None => ClientState::Connecting(away),
        }
    }

    pub(super) fn replace(&mut self, joined: Connected, failure: &EngineError) -> ClientState {
        let Connected { member, since, .. } = joined;
        let (group, cluster) = (&member.route.group, &member.route.cluster.name);
        error!(%group, %cluster, error = %failure, "the client has failed for good; opening another one");
        self.context.shared.stats.rebuilds.increment();
        self.context.health_monitor.fail(
            PersistentFailureKind::Fatal,
            cluster,
            &failure.reason,
            Instant::now(),
        );
        self.context.view().failure = Some(failure.to_string());
        self.context.enter(Phase::Opening);
        self.fatalities = if since.elapsed() > PROVEN { 0 } else { self.fatalities };
        let mut away = Connecting::towards(Arc::clone(&member.route), member.moved);
        away.failures = self.fatalities;
        away.back_off();
        self.fatalities = away.failures;
        // Its positions are those last committed: a client that has failed cannot commit.
        let (client, pool) = member.into_parts();
        self.closers.close(client, Instant::now() + REJOIN_TIMEOUT);
        ClientState::Connecting(Connecting { resumes: true, pool: Some(Box::new(pool)), ..away })
    }

    /// The place in the group is another's. Joining again would take it back, and so on for ever: this is the end.
    pub(super) fn fenced(&mut self, joined: Connected, failure: EngineError) -> ClientState {
        let member = joined.member;
        let (group, cluster) = (&member.route.group, &member.route.cluster.name);
        let instance = self.options.mode.instance.clone().unwrap_or_default();
        let fault = Fault::Fenced { group: group.clone(), instance, reason: failure.reason };
        error!(%group, %cluster, "{fault}; the subscription ends");
        self.context.fail(fault);
        self.context.stop.request(StopDeadline::after(self.options.drain_limit));
        let away = Connecting::towards(Arc::clone(&member.route), member.moved);
        let (client, pool) = member.into_parts();
        self.closers.close(client, Instant::now());
        ClientState::Connecting(Connecting { pool: Some(Box::new(pool)), ..away })
    }
}
