//! A topic whose messages are numbered in the order in which they were sent.

use std::{
    cell::Cell,
    ops::Range,
    time::{Duration, SystemTime},
};

use zms_integration_tests::{
    cli::{Operator, QUICK},
    deployment::Deployment,
    proxy::{Proxy, RewritingProxy},
    recorder::Recorder,
    services::Shared,
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::{
    Message, Subscriber, Subscription, Zms,
    status::{Cause, Health},
};

const KEYS: usize = 7;

pub(super) struct Topic {
    pub(super) fixture: Deployment,
    gateway: RewritingProxy,
    sent: Cell<usize>,
}

pub(super) struct Reader {
    pub(super) calls: Recorder,
    pub(super) subscription: Subscription,
    zms: Zms,
}

impl Topic {
    /// Creates the topic on `a`, with two partitions. `options` are those of `topic create`.
    pub(super) fn new(options: &str) -> Self {
        let (a, b) = (Shared::get().a(), Shared::get().b());
        let gateway = RewritingProxy::with_round_trip(&a.bootstrap(), Duration::ZERO).unwrap();
        let fixture = Deployment::between(Operator::new(), a, b);
        fixture.done(&format!("cluster add a --bootstrap {}", gateway.proxy().address()));
        fixture.done(&format!("cluster add b --bootstrap {}", b.direct_bootstrap()));
        fixture.create(a, &format!("--cluster a --register {options}"));
        Self { fixture, gateway, sent: Cell::new(0) }
    }

    /// Returns the proxy through which every client reaches `a`.
    pub(super) fn way_to_a(&self) -> &Proxy {
        self.gateway.proxy()
    }

    pub(super) fn sent(&self) -> usize {
        self.sent.get()
    }

    /// Each call has a new handle, so that no message follows a route from before a manual switch.
    pub(super) fn send(&self, count: usize) {
        self.send_with(count, |message| message);
    }

    pub(super) fn send_with(&self, count: usize, change: impl Fn(Message) -> Message) {
        let zms = connect(&self.fixture);
        for number in self.sent.replace(self.sent() + count)..self.sent() {
            let message = Message::new(number.to_string()).key((number % KEYS).to_string());
            block_on(zms.send(&self.fixture.topic, change(message))).unwrap();
        }
        block_on(zms.close(TIMEOUT)).unwrap();
    }

    /// Returns a time in Unix milliseconds that lies between the last message and the next.
    pub(super) fn now() -> i64 {
        let now = || i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        let before = now();
        await_that("the clock advances", || now() > before);
        now()
    }

    pub(super) fn migrate(&self, to: &str, options: &str) {
        self.fixture.done(&format!("topic migrate $T --to {to} {QUICK} {options}"));
    }

    pub(super) fn switch(&self, to: &str) {
        self.fixture.done(&format!("topic set $T --cluster {to} --force"));
    }

    /// Starts a reader with a handle of its own.
    pub(super) fn read(&self, subscriber: impl FnOnce(&Zms, &str) -> Subscriber) -> Reader {
        self.read_into(&Recorder::new(), subscriber)
    }

    pub(super) fn read_into(
        &self,
        calls: &Recorder,
        subscriber: impl FnOnce(&Zms, &str) -> Subscriber,
    ) -> Reader {
        let zms = connect(&self.fixture);
        let subscription = block_on(calls.attach(subscriber(&zms, &self.fixture.topic)));
        Reader { calls: calls.clone(), subscription, zms }
    }

    pub(super) fn lag(&self) -> String {
        self.fixture.run("group lag $T").expect(0).stderr
    }
}

fn connect(fixture: &Deployment) -> Zms {
    block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect()).unwrap()
}

impl Reader {
    pub(super) fn waits_for(&self, name: &str) -> bool {
        let (Health::Starting { causes } | Health::Degraded { causes }) = self.subscription.health() else {
            return false;
        };
        causes.iter().any(|cause| matches!(cause, Cause::Move { cluster, .. } if cluster.as_str() == name))
    }

    pub(super) fn stop(self) -> Recorder {
        block_on(self.zms.close(TIMEOUT)).unwrap();
        self.calls
    }

    /// Expects exactly these messages, in the order of their keys, and stops the reader.
    #[track_caller]
    pub(super) fn expect(self, numbers: Range<usize>) {
        await_that(&format!("the reader has {numbers:?}"), || self.calls.finished().len() >= numbers.len());
        assert_eq!(self.subscription.inspect().counts.forced_switches, 0);
        let calls = self.stop();
        calls.assert_once(numbers);
        calls.assert_ordered();
    }
}
