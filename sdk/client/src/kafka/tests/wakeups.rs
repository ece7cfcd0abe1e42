//! A consumer that is polled only when it calls its waker misses nothing.

use std::task::{Wake, Waker};

use super::*;

struct Signal(Sender<()>);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        // A full channel holds a wake-up already.
        let _ = self.0.try_send(());
    }
}

struct Woken {
    member: Member,
    wakeups: Receiver<()>,
    records: usize,
}

impl Woken {
    fn join(cluster: &MockCluster) -> Self {
        let mut member = Member::join_steady(cluster, Listener::passive());
        let (sender, wakeups) = bounded(1);
        member.client.set_waker(Waker::from(Arc::new(Signal(sender))));
        let mut woken = Self { member, wakeups, records: 0 };
        woken.drain();
        woken
    }

    /// Polls without a timeout, until a poll returns no records.
    fn drain(&mut self) {
        loop {
            let mut polled = Vec::new();
            self.member.client.poll(Duration::ZERO, 7, &mut polled).unwrap();
            if polled.is_empty() {
                return;
            }
            self.records += polled.iter().map(Records::len).sum::<usize>();
        }
    }

    fn until(&mut self, what: &str, mut reached: impl FnMut(&mut Self) -> bool) {
        while !reached(self) {
            assert!(self.wakeups.recv_timeout(TIMEOUT).is_ok(), "not woken for {what}");
            self.drain();
        }
    }
}

#[test]
fn the_waker_reports_assignments_records_and_commits() {
    let cluster = filled(2, 20);
    let mut woken = Woken::join(&cluster);
    woken.until("the first records", |it| it.records == 40);

    // After a gap between polls, records wait for a request for the topic's id.
    std::thread::sleep(Duration::from_millis(450));
    fill(&cluster, 1, 20..30);
    woken.until("later records", |it| it.records == 50);

    woken.member.client.begin_commit(&[at(0, 20)]).unwrap();
    woken.until("the commit", |it| it.member.client.poll_commit().map(Result::unwrap).is_some());
    woken.member.client.close();
}

#[test]
fn the_waker_reports_records_that_arrived_during_a_pause() {
    let cluster = filled(1, 1);
    let mut woken = Woken::join(&cluster);
    woken.until("the first record", |it| it.records == 1);
    woken.member.client.pause(&[0]);
    fill(&cluster, 0, 1..2);
    woken.member.poll_until("the fetch", |member| member.client.known_end(0) == Some(2));
    let _ = woken.wakeups.try_recv();
    woken.drain();
    assert_eq!(woken.records, 1);

    woken.member.client.resume(&[0]);
    woken.until("the second record", |it| it.records == 2);
    woken.member.client.close();
}
