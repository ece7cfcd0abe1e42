//! Draws the steps.

mod readers;
mod restores;

use std::{
    collections::BTreeMap,
    fs,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Instant,
};

use fastrand::Rng;
use zms_integration_tests::{
    cli::{Background, QUICK, Server},
    wait::await_that,
};

use crate::{
    bystander::Bystander,
    ledger::Fate,
    plain_group::{Kind, PlainGroup},
    site::{CLUSTERS, Fault, Site},
    stream::{Reader, Receipts, Stream},
};

/// A topic migrates again only after this many steps, by which its cooldown of a minute is nearly over.
const COOLDOWN_STEPS: u64 = 20;
const READERS: [Reader; 3] = [Reader::Group, Reader::Nobody, Reader::GroupWithRetryTopic];

type Step<'a> = fn(&mut Campaign<'a>, usize);

pub(crate) struct Campaign<'a> {
    site: &'a Site,
    random: Rng,
    step: u64,
    streams: Vec<Stream>,
    bystanders: Vec<Bystander>,
    /// By the index of their stream.
    plain_groups: BTreeMap<usize, PlainGroup>,
}

impl<'a> Campaign<'a> {
    /// Each kind of step with its weight. A step gets the index of a random stream.
    const STEPS: [(usize, Step<'a>); 27] = [
        (5, Self::restart_plain_groups),
        (1, Self::migrate_plain_group),
        (1, Self::migrate_and_roll_back),
        (1, Self::migrate_and_expire),
        (2, Self::wait),
        (3, Self::roll_back),
        (3, Self::expire_offsets),
        (1, Self::grow),
        (2, Self::import_and_migrate),
        (1, Self::impair),
        (3, Self::send),
        (2, Self::stop_or_start),
        (2, Self::audit),
        (4, Self::migrate),
        (4, Self::retire),
        (3, Self::shorten_retention),
        (2, Self::rebalance),
        (2, Self::add_or_delete_namesake),
        (1, Self::import),
        (1, Self::try_standby),
        (2, Self::change_config),
        (1, Self::replay),
        (1, Self::reset),
        (1, Self::remove_cluster),
        (2, Self::delete),
        (1, Self::restore_volume),
        (1, Self::restore_export),
    ];

    /// The kinds of the first two plain groups, each with a step that it meets at once. The seed chooses one
    /// row. Random steps would seldom find a group in the state that these steps need.
    const OPENINGS: [[(Kind, Step<'a>); 2]; 3] = [
        [(Kind::Loader, Self::migrate_plain_group), (Kind::Service, Self::migrate_and_expire)],
        [(Kind::Service, Self::migrate_and_roll_back), (Kind::Job, Self::migrate_and_expire)],
        [(Kind::Job, Self::import_and_migrate), (Kind::Service, Self::impair)],
    ];

    /// Ends early once another seed has failed.
    pub(crate) fn run(site: &'a Site, steps: u64, other_has_failed: &AtomicBool) {
        let seed = site.seed;
        let started = Instant::now();
        let mut campaign = Self {
            site,
            random: Rng::with_seed(seed),
            step: 0,
            streams: Vec::new(),
            bystanders: Vec::new(),
            plain_groups: BTreeMap::new(),
        };
        for (index, reader) in READERS.into_iter().enumerate() {
            let stream = campaign.new_stream(format!("s{seed}-first{index}"), reader);
            campaign.streams.push(stream);
        }
        campaign.open();
        let choices: Vec<_> = Self::STEPS.iter().flat_map(|(weight, step)| vec![*step; *weight]).collect();
        for step in (1..=steps).take_while(|_| !other_has_failed.load(Ordering::Relaxed)) {
            site.log(&format!("step {step}, after {:.0?}", started.elapsed()));
            campaign.step = step;
            let index = campaign.random.usize(..campaign.streams.len());
            let draw = choices[campaign.random.usize(..choices.len())];
            draw(&mut campaign, index);
            campaign.check();
            campaign.check_verdicts(index);
        }
        for stream in &mut campaign.streams {
            if stream.reader != Reader::Nobody {
                stream.settle(site);
            }
            stream.close();
        }
        site.log(&format!("passed {} steps in {:.0?}", campaign.step, started.elapsed()));
    }

    fn open(&mut self) {
        self.endanger_unread_messages(1);
        // The stream without readers can always be protected.
        self.try_standby(1);
        let row = usize::try_from(self.site.seed).unwrap() % Self::OPENINGS.len();
        for (index, (kind, step)) in [0, 2].into_iter().zip(Self::OPENINGS[row]) {
            self.start_plain_group(index, kind);
            step(self, index);
            self.check();
        }
        let restore =
            if self.site.seed.is_multiple_of(2) { Self::restore_export } else { Self::restore_volume };
        restore(self, 1);
        self.check();
    }

    /// Runs two commands that must not delete a stream's unread messages: a shorter retention, and another
    /// team's deletion of its topic of the same name. Random steps take long to reach either.
    fn endanger_unread_messages(&self, index: usize) {
        let Stream { name, cluster, .. } = &self.streams[index];
        if self.site.attempt(&format!("topic alter {name} --config retention.ms=1h")).code == 0 {
            self.restore_retention(name);
        }
        Bystander::create(self.site, name, 1 - cluster, 2, false).delete(self.site);
        self.check();
    }

    fn check(&self) {
        let site = self.site;
        thread::scope(|scope| {
            for stream in &self.streams {
                scope.spawn(move || {
                    stream.assert_nothing_is_lost(site);
                    stream.assert_config(site);
                });
            }
            for (index, group) in &self.plain_groups {
                let lost = group.lost(site, &self.streams[*index]);
                assert!(lost.is_empty(), "unread messages of a plain group are lost: {lost:?}");
            }
            self.bystanders.iter().for_each(|bystander| bystander.assert_unchanged(site));
        });
    }

    /// Checks every verdict on the stream of this step, and the status of the others' plain groups.
    fn check_verdicts(&self, drawn: usize) {
        thread::scope(|scope| {
            for index in 0..self.streams.len() {
                let audit = self.audit_of(index, None);
                scope.spawn(move || if index == drawn { audit.all() } else { audit.status() });
            }
        });
    }

    fn is_cooling_down(&self, stream: &Stream) -> bool {
        stream.migrated_in.is_some_and(|step| self.step < step + COOLDOWN_STEPS)
    }

    /// Every topic starts with messages, and every group with a dead letter.
    fn new_stream(&mut self, name: String, reader: Reader) -> Stream {
        let mut stream = Stream::create(self.site, name, reader, usize::from(self.one_in(4)));
        stream.send(self.site, 8, self.site.is_kafka);
        if reader != Reader::Nobody {
            stream.settle(self.site);
        }
        stream
    }

    fn one_in(&mut self, chances: u32) -> bool {
        self.random.u32(..chances) == 0
    }

    /// Returns `flag` in one of three calls.
    fn maybe(&mut self, flag: &'static str) -> &'static str {
        if self.one_in(3) { flag } else { "" }
    }

    fn send(&mut self, index: usize) {
        let receipts = self.send_unchecked(index);
        self.streams[index].assert_stored(self.site, &receipts);
    }

    fn send_unchecked(&mut self, index: usize) -> Receipts {
        let is_old = self.random.bool() && self.site.is_kafka;
        self.streams[index].send_unchecked(self.random.u64(1..20), is_old)
    }

    fn stop_or_start(&mut self, index: usize) {
        self.send(index);
        let stream = &mut self.streams[index];
        if stream.is_running() { stream.stop() } else { stream.start() }
    }

    fn accept_losses(&mut self, index: usize, stated: &serde_json::Value) {
        let stream = &self.streams[index];
        stream.accept_losses(self.site, stated);
        if let Some(group) = self.plain_groups.get_mut(&index) {
            group.accept_losses(self.site, stream, stated);
        }
    }

    fn audit(&mut self, index: usize) {
        let stream = &mut self.streams[index];
        if stream.reader != Reader::Nobody {
            stream.audit(self.site, self.random.u64(1..10), self.site.is_kafka);
        }
    }

    fn migrate(&mut self, index: usize) {
        let site = self.site;
        let copy = if site.is_kafka { self.maybe("--copy-history") } else { "" };
        let Stream { name, reader, cluster: source, .. } = &self.streams[index];
        let name = name.clone();
        let source = *source;
        let is_served = *reader != Reader::Nobody;
        let may_skip_group = *reader == Reader::Group;
        let line =
            format!("topic migrate {name} --to {} {copy} --accept-restarts {QUICK}", CLUSTERS[1 - source]);
        if self.is_cooling_down(&self.streams[index]) || self.one_in(6) {
            return self.audit_of(index, None).plan();
        }
        self.maybe_restart_plain_group(index);
        if self.plain_groups.get(&index).is_some_and(|group| group.cluster != source) {
            self.send(index);
            site.start(&line).wait().expect(5);
            return;
        }
        if may_skip_group && self.one_in(3) {
            self.audit(index);
            if self.interrupt(index, &line, &["drain"]) {
                self.send(index);
                self.streams[index].assert_lag(site, "in drain");
                site.done(&format!("migrate skip-group {name} {name} {QUICK}"));
                let mut ledger = self.streams[index].ledger.lock();
                ledger.change(Fate::Stranded, |it| it.fate == Fate::Unread && it.cluster == source);
            }
        } else {
            if is_served && self.one_in(2) {
                self.check_lag_in_migration(index, &line);
            }
            self.streams[index].start();
            if self.random.bool() && self.interrupt(index, &line, &["prepare", "drain", "closing"]) {
                site.attempt(&format!("topic retire {name} --cluster {} --yes", CLUSTERS[source]));
            }
            site.attempt(&line);
        }
        let stream = &self.streams[index];
        if !copy.is_empty() && stream.reader == Reader::Nobody && site.cluster_of(&name) != source {
            // A message that the copy lacks still needs its record on the source.
            let copied = site.offsets_by_number(&name, 1 - source);
            for (number, entry) in &mut stream.ledger.lock().entries {
                if let Some(offset) = copied.get(number) {
                    entry.cluster = 1 - source;
                    entry.offset = *offset;
                }
            }
        }
        self.follow_migration(index);
    }

    /// Stops the group, and checks its lag while the migration stands in a random phase.
    fn check_lag_in_migration(&mut self, index: usize, line: &str) {
        let site = self.site;
        let phases = &["init", "prepare", "drain", "closing"][self.random.usize(..4)..];
        // A backlog keeps the migration in `drain`.
        self.streams[index].audit(site, u64::from(phases.len() > 1), false);
        let mut command = site.start(line);
        self.await_phase(index, &mut command, phases);
        command.kill();
        self.send(index);
        self.streams[index].assert_lag(site, &format!("from {} on", phases[0]));
        let Stream { name, cluster, .. } = &self.streams[index];
        if !site.is_kafka && site.cluster_of(&format!("dlq.{name}")) != *cluster {
            // The command may have died while a seal hid the letters. `dlq list` then names this remedy.
            site.attempt(&format!("migrate resume dlq.{name} {QUICK}"));
        }
        self.check();
    }

    /// Starts a migration under traffic, and kills its command in one of `phases`. Returns `false` if the
    /// command has ended before that.
    fn interrupt(&mut self, index: usize, line: &str, phases: &[&str]) -> bool {
        let mut command = self.site.start(line);
        // The migration could pass its phases while the log is read, so that waits until after the kill.
        let receipts = self.send_unchecked(index);
        self.await_phase(index, &mut command, phases);
        let is_running = command.exit_status().is_none();
        self.site.log(&format!("    killed: {is_running}"));
        command.kill();
        self.streams[index].assert_stored(self.site, &receipts);
        self.maybe_restart_plain_group(index);
        is_running
    }

    /// Also returns once the command has ended.
    fn await_phase(&self, index: usize, command: &mut Background, phases: &[&str]) {
        let status = format!("migrate status {}", self.streams[index].name);
        await_that("the migration is under way", || {
            let shown = self.site.start(&status).wait();
            command.exit_status().is_some()
                || (shown.code == 0 && phases.iter().any(|phase| shown.json()["phase"] == *phase))
        });
    }

    fn follow_migration(&mut self, index: usize) {
        let stream = &mut self.streams[index];
        let cluster = self.site.cluster_of(&stream.name);
        if cluster != stream.cluster {
            stream.cluster = cluster;
            stream.migrated_in = Some(self.step);
            if let Some(group) = self.plain_groups.get_mut(&index) {
                group.is_owed_a_status = true;
            }
            // A group that returns may start behind the records that the operator had it skip.
            stream
                .ledger
                .lock()
                .change(Fate::Forgiven, |it| it.fate == Fate::Stranded && it.cluster == cluster);
        }
    }

    fn retire(&mut self, _: usize) {
        for index in 0..self.streams.len() {
            let Stream { name, reader, cluster, migrated_in, .. } = &self.streams[index];
            if migrated_in.is_none() {
                continue;
            }
            let name = name.clone();
            let former = 1 - *cluster;
            let is_served = *reader != Reader::Nobody;
            let topic = if is_served && self.random.bool() { format!("dlq.{name}") } else { name.clone() };
            let accept = self.maybe("--accept-loss");
            let line = format!("topic retire {topic} --cluster {} --yes {accept}", CLUSTERS[former]);
            let plan = self.site.attempt(&format!("{line} --plan"));
            self.check();
            let run = self.site.attempt(&line);
            let losses = run.json()[0]["losses"].take();
            assert_eq!(
                (plan.code, &plan.json()[0]["losses"]),
                (run.code, &losses),
                "the plan differs from its run"
            );
            if run.code == 0 && !accept.is_empty() {
                self.accept_losses(index, &losses);
            }
        }
    }

    fn shorten_retention(&mut self, index: usize) {
        let site = self.site;
        let name = self.streams[index].name.clone();
        let file = tempfile::NamedTempFile::new().unwrap();
        let line = if self.one_in(3) {
            let cluster = CLUSTERS[self.streams[index].cluster];
            let partitions = site.logs(&name, self.streams[index].cluster).len();
            let table =
                format!("cluster = '{cluster}'\npartitions = {partitions}\nconfig.retention.ms = 3600000");
            fs::write(&file, format!("[topics.{name}]\n{table}\n")).unwrap();
            format!("apply {}", file.path().display())
        } else if self.streams[index].reader == Reader::Nobody {
            format!("topic alter {name} --config retention.ms=1h")
        } else {
            format!("topic alter {name} --config retention.ms=1h {}", self.maybe("--accept-loss"))
        };
        let plan = self.maybe("--plan");
        let ended = site.attempt(&format!("{line} {plan}"));
        if ended.code == 0 {
            if line.contains("--accept-loss") && plan.is_empty() {
                self.accept_losses(index, &ended.json()["losses"]);
            }
            self.restore_retention(&name);
        }
    }

    /// Checks what a shorter retention would delete before it is undone.
    fn restore_retention(&self, topic: &str) {
        self.check();
        self.site.attempt(&format!("topic alter {topic} --unset-config retention.ms"));
    }

    /// The limits make one of the clusters the fuller one.
    fn rebalance(&mut self, _: usize) {
        let full = usize::from(self.one_in(4));
        for (cluster, replicas) in [(full, 50), (1 - full, 5000)] {
            let limit = replicas * self.site.replication;
            self.site.done(&format!("cluster set {} --max-replicas {limit}", CLUSTERS[cluster]));
        }
        let plan = self.maybe("--plan");
        let ended = self
            .site
            .start(&format!("pool rebalance main --max-moves 1 --retire --yes {plan} {QUICK}"))
            .wait();
        assert!([0, 5, 32].contains(&ended.code), "{ended:?}");
        assert_eq!(self.site.done("migrate status").json(), serde_json::json!([]), "{ended:?}");
        for index in 0..self.streams.len() {
            self.follow_migration(index);
        }
    }

    fn add_or_delete_namesake(&mut self, index: usize) {
        let Stream { name, cluster, .. } = &self.streams[index];
        if let Some(at) = self.bystanders.iter().position(|it| it.topic == *name) {
            self.bystanders.remove(at).delete(self.site);
        } else if self.site.logs(name, 1 - cluster).is_empty() {
            self.bystanders.push(Bystander::create(self.site, name, 1 - cluster, 2, self.random.bool()));
        }
    }

    /// The topic is large, so that a rebalance would choose it.
    fn import(&mut self, _: usize) {
        if let Some(at) = self.bystanders.iter().position(|it| it.topic.starts_with("state")) {
            let bystander = self.bystanders.remove(at);
            self.site.done(&format!("topic remove {}", bystander.topic));
            return bystander.delete(self.site);
        }
        let topic = format!("state{}-{}", self.site.seed, self.step);
        self.bystanders.push(Bystander::create(self.site, &topic, 0, 25, false));
        self.site.done(&format!("cluster import a --match {topic}"));
    }

    fn try_standby(&mut self, index: usize) {
        let Stream { name, cluster, .. } = &self.streams[index];
        if self.site.attempt(&format!("topic set {name} --standby {}", CLUSTERS[1 - cluster])).code == 0 {
            let (name, standby) = (name.clone(), 1 - cluster);
            self.change_config(index);
            self.check_protection(index, standby);
            self.site.done(&format!("topic set {name} --no-standby"));
        }
    }

    /// Only a topic that a controller watches is protected.
    fn check_protection(&self, index: usize, standby: usize) {
        let server = Server::start(&self.site.operator);
        server.await_current();
        // A new controller leads only after its election, and has yet to reach the clusters.
        server.await_json("/api/status", |status| {
            let controller = &status["controller"];
            let mut clusters = controller["clusters"].as_array().into_iter().flatten();
            controller["isLeader"] == true && clusters.all(|cluster| cluster["state"] == "up")
        });
        self.audit_of(index, None).protection();
        if self.site.is_kafka {
            self.audit_of(index, Some(Fault::SilentCluster(standby))).protection();
        }
    }

    fn change_config(&mut self, index: usize) {
        let stream = &mut self.streams[index];
        let value = 86_400_000 + self.step;
        if self.site.attempt(&format!("topic alter {} --config segment.ms={value}", stream.name)).code == 0 {
            stream.segment_ms = Some(value);
        }
    }

    fn replay(&mut self, index: usize) {
        let stream = &mut self.streams[index];
        if stream.reader != Reader::Nobody {
            stream.settle(self.site);
            let letters = stream.ledger.lock().numbers(|it| it.fate == Fate::Letter);
            stream.ledger.lock().repaired.extend(letters);
            stream.ledger.lock().change(Fate::Failed, |it| it.fate == Fate::Letter);
            // A plain group receives the letters too.
            let force = if self.plain_groups.contains_key(&index) { "--force" } else { "" };
            self.site.done(&format!("dlq replay {} {force}", stream.name));
            stream.settle(self.site);
        }
    }

    fn reset(&mut self, index: usize) {
        self.audit(index);
        let stream = &self.streams[index];
        if stream.reader != Reader::Nobody
            && self.site.attempt(&format!("group reset-offsets {} --to latest", stream.name)).code == 0
        {
            stream.ledger.lock().change(Fate::Forgiven, |it| it.fate == Fate::Unread);
        }
    }

    fn remove_cluster(&mut self, _: usize) {
        let cluster = self.random.usize(..CLUSTERS.len());
        if self.site.attempt(&format!("cluster remove {}", CLUSTERS[cluster])).code == 0 {
            // Records without a group do not prevent a removal, which leaves them on the brokers.
            for stream in self.streams.iter().filter(|stream| stream.reader != Reader::Nobody) {
                let hidden =
                    stream.ledger.lock().numbers(|it| it.cluster == cluster && it.needs_its_record());
                assert!(hidden.is_empty(), "unread messages of {} are out of reach: {hidden:?}", stream.name);
            }
            self.check();
            self.site.done(&self.site.registrations[cluster]);
        }
    }

    /// These commands exist to discard, so only the bystanders must survive them.
    fn delete(&mut self, index: usize) {
        self.plain_groups.remove(&index);
        let stream = &mut self.streams[index];
        stream.close();
        let name = stream.name.clone();
        let reader = stream.reader;
        let prefixes = match reader {
            Reader::Nobody => &[""][..],
            Reader::Group => &["", "dlq."],
            Reader::GroupWithRetryTopic => &["", "dlq.", "retry."],
        };
        for prefix in prefixes {
            if reader != Reader::Nobody && *prefix != "dlq." {
                self.site.done(&format!("group remove {prefix}{name} --force"));
            }
            self.site.attempt(&format!("topic delete {prefix}{name} --yes"));
        }
        self.streams[index] = self.new_stream(format!("s{}-orders{}", self.site.seed, self.step), reader);
        if reader != Reader::Nobody && !self.one_in(4) {
            let kinds = [Kind::Job, Kind::Job, Kind::Service, Kind::Service, Kind::Loader];
            let kind = kinds[self.random.usize(..kinds.len())];
            self.start_plain_group(index, kind);
        }
        if let Some(at) = self.bystanders.iter().position(|it| it.topic == name) {
            self.check();
            self.bystanders.remove(at).delete(self.site);
        }
    }
}
