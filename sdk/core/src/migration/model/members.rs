//! Members of the group: each a [`ConsumerParticipant`] with a driver around it, or a Java client that only follows the group's
//! node.

use std::sync::Arc;

use super::{
    copy::CopyScenario,
    nodes::{GROUP, MARKS, PART, RECORD},
    producers::Status,
    scenario::Scenario,
    state::{A, B, GAP, OLD, RecordRead, State, cluster, group_name, index},
};
use crate::migration::{
    ConsumerParticipant, GroupView, MemberEffect, Membership, Phase, Record, Safeguard, StartRule, Versioned,
    Write, registration::RegistrationData, without,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Joined {
    pub(super) handled: bool,
    start: Option<StartRule>,
    marks: Option<Vec<i64>>,
}

type Seen = [Option<i32>; 4];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) java: bool,
    pub(super) status: Status,
    part: ConsumerParticipant,
    session: u64,
    pub(super) registered: Option<RegistrationData>,
    seen: Seen,
    half_read: Option<RecordRead>,
    pub(super) joined: [Option<Joined>; 2],
    pub(super) pending: Option<Write>,
}

impl Member {
    pub(super) fn new(java: bool) -> Self {
        Self {
            java,
            status: Status::Off,
            part: ConsumerParticipant::new(group_name(), Membership::Shared),
            session: 0,
            registered: None,
            seen: [None; 4],
            half_read: None,
            joined: [None, None],
            pending: None,
        }
    }

    pub(super) fn has_session(&self) -> bool {
        matches!(self.status, Status::Registered | Status::Running) && self.registered.is_some()
    }

    fn runs(&self) -> bool {
        matches!(self.status, Status::Running | Status::Lost)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Does {
    Registers,
    Reads,
    ReadsHalf,
    /// Handles the next message of a partition.
    Handles(usize, usize),
    /// Commits what was handled.
    Commits(usize, usize),
    /// Commits a mark, having got there.
    Marks(usize, usize),
    /// Reads the group's positions.
    Looks,
    Writes,
    LosesSession,
    Crashes,
    Stops,
    /// Is given a partition that another one has.
    Takes(usize, usize),
}

impl Scenario {
    pub(super) fn members_may(&self, state: &State, out: &mut Vec<(usize, Does)>) {
        for (who, member) in state.members.iter().enumerate() {
            let mut may = |does: Does| out.push((who, does));
            match member.status {
                Status::Off if !self.copy.allows_consumer_start(state) => {}
                Status::Off | Status::Lost => may(Does::Registers),
                Status::Registered => self.member_may_read(member, &mut may),
                Status::Running => {
                    if member.seen != state.group_seen(member.java) || member.half_read.is_some() {
                        self.member_may_read(member, &mut may);
                    }
                    self.running_member_may(state, member, &mut may);
                }
                Status::Gone => {}
            }
            if member.runs() {
                self.may_handle(state, who, &mut may);
            }
        }
    }

    fn member_may_read(&self, member: &Member, may: &mut impl FnMut(Does)) {
        may(if member.java || !self.members_read_in_halves { Does::Reads } else { Does::ReadsHalf });
    }

    fn running_member_may(&self, state: &State, member: &Member, may: &mut impl FnMut(Does)) {
        let _ = self;
        if let Some(watch) = member.part.watch().filter(|_| member.pending.is_none()) {
            let from = state.brokers[index(&watch.from)].committed();
            let to = state.brokers[index(&watch.to)].committed();
            if !member.part.clone().committed(&watch, &from, &to).is_empty() {
                may(Does::Looks);
            }
        }
        if member.pending.is_some() {
            may(Does::Writes);
        }
        if state.budgets.member_losses > 0 && member.has_session() {
            may(Does::LosesSession);
        }
        if state.budgets.member_crashes > 0 {
            may(Does::Crashes);
        }
        if state.budgets.stops > 0 {
            may(Does::Stops);
        }
    }

    fn may_handle(&self, state: &State, who: usize, may: &mut impl FnMut(Does)) {
        for at in [A, B] {
            let broker = &state.brokers[at];
            let Some(joined) = &state.members[who].joined[at] else { continue };
            if state.down && at == A {
                continue;
            }
            for partition in 0..broker.logs.len() {
                if broker.owners[partition] != Some(who) {
                    if self.rebalances && broker.owners[partition].is_some() {
                        may(Does::Takes(at, partition));
                    }
                    continue;
                }
                if joined.handled && broker.at[partition] < broker.high[partition] {
                    may(Does::Handles(at, partition));
                }
                let committed = broker.committed()[partition].unwrap_or(-1);
                let position = i64::try_from(broker.at[partition]).unwrap();
                if joined.handled && self.commits_later && committed < position {
                    may(Does::Commits(at, partition));
                }
                let mark = joined.marks.as_ref().and_then(|marks| marks.get(partition).copied());
                if joined.handled && mark.is_some_and(|mark| committed < mark && position >= mark) {
                    may(Does::Marks(at, partition));
                }
            }
        }
    }

    pub(super) fn member_does(&self, state: &mut State, who: usize, does: &Does) {
        match does {
            Does::Registers => {
                let member = &mut state.members[who];
                member.session += 1;
                member.registered = Some(member.part.data(member.session));
                member.status = Status::Registered;
            }
            Does::Reads => {
                let record = state.record();
                self.adopt_group(state, who, record);
            }
            Does::ReadsHalf => self.member_reads_half(state, who),
            Does::Handles(at, partition) => self.handle(state, who, (*at, *partition)),
            Does::Commits(at, partition) => {
                let broker = &mut state.brokers[*at];
                broker.commits[*partition] = Some((i64::try_from(broker.at[*partition]).unwrap(), None));
            }
            Does::Marks(at, partition) => {
                let joined = state.members[who].joined[*at].as_ref();
                let mark = joined.and_then(|joined| joined.marks.as_ref()?.get(*partition).copied());
                state.brokers[*at].commits[*partition] = mark.map(|mark| (mark, None));
            }
            Does::Looks => {
                let member = &mut state.members[who];
                let watch = member.part.watch().expect("something to watch");
                let from = state.brokers[index(&watch.from)].committed();
                let to = state.brokers[index(&watch.to)].committed();
                let effects = member.part.committed(&watch, &from, &to);
                self.member_effects(state, who, effects);
            }
            Does::Writes => {
                let write = state.members[who].pending.take().expect("a write");
                let written = state.commit(&write);
                let effects = state.members[who].part.wrote(written);
                self.member_effects(state, who, effects);
            }
            Does::LosesSession => {
                state.budgets.member_losses -= 1;
                let member = &mut state.members[who];
                // A Java consumer keeps watching its entry.
                member.status = if member.java { Status::Running } else { Status::Lost };
                member.registered = None;
                (member.half_read, member.pending) = (None, None);
            }
            Does::Crashes => {
                state.budgets.member_crashes -= 1;
                state.dirty = true;
                self.goes(state, who, false);
            }
            Does::Stops => {
                state.budgets.stops -= 1;
                self.goes(state, who, true);
            }
            Does::Takes(at, partition) => {
                self.commit_at_release(state, (*at, *partition));
                self.assign(state, who, (*at, *partition));
            }
        }
    }

    fn goes(&self, state: &mut State, who: usize, cleanly: bool) {
        for at in [A, B] {
            if state.members[who].joined[at].is_some() {
                self.release(state, who, (at, cleanly));
            }
        }
        *state.members[who] = Member::new(state.members[who].java);
    }

    fn adopt_group(&self, state: &mut State, who: usize, record: Option<Arc<Versioned<Record>>>) {
        let (on, seen) = (state.group_on(), state.group_seen(state.members[who].java));
        let (marks, part) = (state.marks(), state.part());
        let part = part.filter(|part| self.copy != CopyScenario::OldConsumers || !part.value.is_pending());
        let node = state.group_node().expect("a group");
        let member = &mut state.members[who];
        member.half_read = None;
        member.seen = seen;
        member.status = Status::Running;
        if member.java {
            return self.follow(state, who, on);
        }
        member.seen[0] = record.as_ref().map(|record| record.version);
        let view = GroupView {
            session: Some(member.session),
            record,
            marks: marks.map(|marks| Arc::new(marks.value.clone())),
            part,
            node,
            cluster: cluster(on),
        };
        let effects = member.part.adopt(view);
        self.member_effects(state, who, effects);
    }

    /// A Java client is where the group's node says.
    fn follow(&self, state: &mut State, who: usize, on: usize) {
        let other = 1 - on;
        if state.members[who].joined[other].is_some() {
            self.release(state, who, (other, true));
            // Every restart registers the consumer again.
            let member = &mut state.members[who];
            member.registered = Some(member.part.data(member.session));
        }
        if state.members[who].joined[on].is_none() {
            state.members[who].joined[on] = Some(Joined { handled: true, start: None, marks: None });
            self.take_free(state, who, on);
        }
    }

    fn member_reads_half(&self, state: &mut State, who: usize) {
        match state.members[who].half_read.take() {
            None => state.members[who].half_read = Some(RecordRead(state.record())),
            Some(RecordRead(record)) => self.adopt_group(state, who, record),
        }
    }

    fn member_effects(&self, state: &mut State, who: usize, effects: Vec<MemberEffect>) {
        for effect in effects {
            match effect {
                MemberEffect::Join { cluster, start } => self.join(state, who, (index(&cluster), start)),
                MemberEffect::Handle { cluster } => {
                    if let Some(joined) = &mut state.members[who].joined[index(&cluster)] {
                        joined.handled = true;
                    }
                }
                MemberEffect::Pause { cluster } => {
                    if let Some(joined) = &mut state.members[who].joined[index(&cluster)] {
                        joined.handled = false;
                    }
                }
                MemberEffect::CommitMarks { cluster, upto } => {
                    if let Some(joined) = &mut state.members[who].joined[index(&cluster)] {
                        joined.marks = upto;
                    }
                }
                MemberEffect::Leave { cluster } => self.release(state, who, (index(&cluster), true)),
                MemberEffect::Acknowledge => {
                    let member = &mut state.members[who];
                    if member.has_session() {
                        member.registered = Some(member.part.data(member.session));
                    }
                }
                MemberEffect::Write(write) => state.members[who].pending = Some(write),
                MemberEffect::HoldAll { .. } | MemberEffect::ReadAgain => {}
            }
        }
        self.say_joined(state, who);
    }

    fn say_joined(&self, state: &mut State, who: usize) {
        for at in [A, B] {
            let Some(Joined { handled: false, start: Some(start), .. }) = &state.members[who].joined[at]
            else {
                continue;
            };
            let id = start.tag.as_str().to_owned();
            let effects = state.members[who].part.joined(&id);
            if !effects.is_empty() {
                self.member_effects(state, who, effects);
            }
        }
    }

    fn join(&self, state: &mut State, who: usize, (at, start): (usize, Option<StartRule>)) {
        // A consumer that has missed the start offsets opens a new client.
        let rule = state.members[who].joined[at].as_ref().and_then(|joined| joined.start.as_ref());
        if start.is_none() && rule.is_some_and(StartRule::is_pending) {
            self.release(state, who, (at, false));
        }
        // It is nobody's to commit any more for a group that is empty there.
        let joined = &mut state.members[who].joined[at];
        match joined {
            Some(joined) => joined.start = start,
            None => *joined = Some(Joined { handled: false, start, marks: None }),
        }
        for partition in 0..state.brokers[at].logs.len() {
            if state.brokers[at].owners[partition] == Some(who) {
                self.apply_rule(state, who, (at, partition));
            }
        }
        self.take_free(state, who, at);
    }

    /// On what is assigned already the rule can only lead on.
    fn apply_rule(&self, state: &mut State, who: usize, (at, partition): (usize, usize)) {
        let _ = self;
        let Some(Joined { start: Some(rule), .. }) = &state.members[who].joined[at] else { return };
        if rule.is_pending() {
            return;
        }
        let broker = &mut state.brokers[at];
        let committed = broker.commits[partition].clone();
        let position =
            rule.position(partition, committed.as_ref().map(|(offset, tag)| (*offset, tag.as_ref())));
        if committed.is_none_or(|(offset, _)| offset < position) {
            broker.commits[partition] = Some((position, Some(rule.tag.clone())));
        }
        broker.at[partition] = broker.at[partition].max(usize::try_from(position).unwrap());
        state.pass_gaps((at, partition));
    }

    fn take_free(&self, state: &mut State, who: usize, at: usize) {
        for partition in 0..state.brokers[at].logs.len() {
            if state.brokers[at].owners[partition].is_none() {
                self.assign(state, who, (at, partition));
            }
        }
    }

    /// A partition is given to a member, which finds its position.
    fn assign(&self, state: &mut State, who: usize, (at, partition): (usize, usize)) {
        let member = &state.members[who];
        let rule = member.joined[at].as_ref().and_then(|joined| joined.start.clone());
        let java = member.java;
        let broker = &mut state.brokers[at];
        broker.owners[partition] = Some(who);
        if rule.as_ref().is_some_and(StartRule::is_pending) {
            return;
        }
        let committed = broker.commits[partition].clone();
        let position = match (&rule, &committed) {
            (Some(rule), _) => {
                rule.position(partition, committed.as_ref().map(|(offset, tag)| (*offset, tag.as_ref())))
            }
            (None, Some((offset, _))) => *offset,
            // ZMS's Java client goes to the very beginning even where it should not.
            (None, None) if self.latest && !java => i64::try_from(broker.high[partition]).unwrap(),
            (None, None) => 0,
        };
        broker.at[partition] = usize::try_from(position).unwrap();
        if !java && committed.is_none_or(|(offset, _)| offset != position) {
            broker.commits[partition] = Some((position, rule.map(|rule| rule.tag)));
        }
        self.judge_position(state, (at, partition, position));
        state.pass_gaps((at, partition));
    }

    /// Nothing unhandled may lie below a position that was made up.
    fn judge_position(&self, state: &mut State, (at, partition, position): (usize, usize, i64)) {
        let _ = self;
        let is_lost = |message: u8| state.acked >> message & 1 == 1 && state.handled >> message & 1 == 0;
        let is_skipped = state.brokers[at].messages(partition, 0, position).any(is_lost);
        if is_skipped {
            state.blame("a position was set above an acknowledged message that is not handled");
        }
    }

    fn commit_at_release(&self, state: &mut State, (at, partition): (usize, usize)) {
        let broker = &mut state.brokers[at];
        let position = i64::try_from(broker.at[partition]).unwrap();
        let committed = broker.committed()[partition];
        // Gaps that were passed are not committed by themselves.
        if self.commits_later && committed.is_some_and(|committed| committed < position) {
            broker.commits[partition] = Some((position, None));
        }
    }

    fn release(&self, state: &mut State, who: usize, (at, cleanly): (usize, bool)) {
        state.members[who].joined[at] = None;
        for partition in 0..state.brokers[at].logs.len() {
            if state.brokers[at].owners[partition] != Some(who) {
                continue;
            }
            if cleanly {
                self.commit_at_release(state, (at, partition));
            }
            state.brokers[at].owners[partition] = None;
            state.brokers[at].at[partition] = 0;
            let heir = (0..state.members.len()).find(|other| state.members[*other].joined[at].is_some());
            if let Some(heir) = heir {
                self.assign(state, heir, (at, partition));
            }
        }
    }

    fn handle(&self, state: &mut State, who: usize, (at, partition): (usize, usize)) {
        let broker = &mut state.brokers[at];
        let entry = broker.logs[partition][broker.at[partition]];
        broker.at[partition] += 1;
        if !self.commits_later {
            broker.commits[partition] = Some((i64::try_from(broker.at[partition]).unwrap(), None));
        }
        self.judge_handled(state, who, (at, entry));
        state.pass_gaps((at, partition));
    }

    fn judge_handled(&self, state: &mut State, who: usize, (at, entry): (usize, u8)) {
        if entry == OLD {
            if at == B {
                state.blame("an old message of the target was handled again");
            }
            return;
        }
        self.judge_active(state, who, at);
        let bit = 1 << entry;
        if state.handled & bit != 0 {
            if self.checks_twice && state.unknown & bit == 0 && !state.dirty {
                state.blame("a message was handled twice, though nothing crashed");
            }
            return;
        }
        if self.checks_order && state.before[usize::from(entry)] & !state.handled != 0 {
            state.blame("a message was handled before one that precedes it");
        }
        state.handled |= bit;
        for before in &mut state.before {
            *before &= !bit;
        }
        state.before[usize::from(entry)] = 0;
    }

    /// Nobody who holds a session handles the target before the group is there.
    fn judge_active(&self, state: &mut State, who: usize, at: usize) {
        let _ = self;
        let member = &state.members[who];
        let Some(record) = state.running() else { return };
        let is_target = record.value.to.as_ref().is_some_and(|to| index(to) == at);
        let fenced = matches!(record.value.phase, Phase::Fence | Phase::Cut | Phase::Drain);
        if is_target && fenced && member.has_session() && !member.java && state.group_on() != at {
            state.blame("a member handled the target before its group had moved");
        }
    }
}

impl State {
    fn group_seen(&self, java: bool) -> Seen {
        if java {
            return [None, None, None, self.version(GROUP)];
        }
        [self.version(RECORD), self.version(MARKS), self.version(PART), self.version(GROUP)]
    }

    /// What no consumer gets to see is passed without a word.
    pub(super) fn pass_gaps(&mut self, (at, partition): (usize, usize)) {
        let broker = &mut self.brokers[at];
        while broker.at[partition] < broker.high[partition]
            && broker.logs[partition].get(broker.at[partition]) == Some(&GAP)
        {
            broker.at[partition] += 1;
        }
    }
}

/// Without the rule that a coordinator commits as a member, nothing but an empty group is asked for.
pub(super) fn commits_plainly() -> bool {
    without(Safeguard::MemberCommit)
}
