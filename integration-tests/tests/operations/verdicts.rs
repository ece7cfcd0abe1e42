//! Holds each good verdict of `zmsctl` against what the readers have handled, and where they run.
//!
//! A command may always refuse, fail or say that it does not know. Only a good verdict can be false.

use serde_json::Value;
use zms_integration_tests::cli::Exited;

use crate::{
    ledger::Fate,
    plain_group::PlainGroup,
    site::{CLUSTERS, Fault, Site},
    stream::{Reader, Stream},
};

const USAGE_ERROR: i32 = 2;

/// Every good verdict. A long run fails unless it has checked each.
pub(crate) const VERDICTS: [&str; 9] = [
    "ready",
    "moved",
    "wait",
    "verify",
    "doctor",
    "no record is unhandled",
    "lag 0",
    "protected",
    "can start",
];

/// The truth about one topic, and the fault under which the commands run.
pub(crate) struct Audit<'a> {
    pub(crate) site: &'a Site,
    pub(crate) stream: &'a Stream,
    pub(crate) group: Option<&'a PlainGroup>,
    pub(crate) fault: Option<Fault>,
}

impl Audit<'_> {
    /// Checks the verdicts of all commands that change nothing.
    pub(crate) fn all(&self) {
        self.status();
        self.verify();
        self.doctor();
        self.retirement();
        self.lag();
    }

    pub(crate) fn status(&self) {
        let Some(group) = self.handed_over() else { return };
        let shown = self.run(&format!("migrate status {}", self.stream.name));
        if shown.code == 0 {
            self.check_row(group, &group.row_in(&shown.json()["plainGroups"]));
        }
    }

    /// This command stores the group's progress and renews its offsets, so it could hide a fault if it ran
    /// after every step.
    pub(crate) fn wait(&self) {
        let Some(group) = self.handed_over() else { return };
        let ended = self.run(&format!("migrate wait {} --until moved --timeout 1ms", self.stream.name));
        if ended.code == 0 {
            self.hold("wait", self.why_not_moved(group), &ended.json());
        }
    }

    fn check_row(&self, group: &PlainGroup, row: &Value) {
        if row["state"] == "moved" {
            self.hold("moved", self.why_not_moved(group), row);
        } else if row["state"] == "ready" {
            let advised = CLUSTERS.iter().position(|name| row["restart"]["cluster"] == *name).unwrap();
            self.hold("ready", self.why_not_ready(group, advised), row);
        }
    }

    /// A verification may pass with a warning about a group that has yet to restart, and has skipped nothing.
    fn verify(&self) {
        let Some(group) = self.handed_over() else { return };
        let ended = self.run(&format!("migrate verify {} --verify-timeout 1ms", self.stream.name));
        if ended.code != 0 {
            return;
        }
        let report = ended.json();
        let warns = |check: &Value| check["status"] != "pass" && names(check, group);
        let fault = if report["checks"].as_array().unwrap().iter().any(warns) {
            let mut skipped = group.unhandled(self.stream);
            for cluster in 0..CLUSTERS.len() {
                skipped = &skipped - &group.within_reach(self.site, self.stream, cluster);
            }
            (!skipped.is_empty()).then(|| format!("{} can reach {skipped:?} on no cluster", group.name))
        } else {
            self.why_not_moved(group)
        };
        self.hold("verify", fault, &report);
    }

    fn doctor(&self) {
        let Some(group) = self.handed_over() else { return };
        let ended = self.run(&format!("doctor --topic {}", self.stream.name));
        if ended.code != 0 {
            return;
        }
        let report = ended.json();
        let warns = |finding: &Value| {
            finding["severity"] != "note" && (self.fault.is_some() || names(finding, group))
        };
        if !report["findings"].as_array().unwrap().iter().any(warns) {
            self.hold("doctor", self.why_not_moved(group), &report);
        }
    }

    fn retirement(&self) {
        let Stream { name, cluster, migrated_in, ledger, .. } = self.stream;
        if migrated_in.is_none() {
            return;
        }
        let former = 1 - cluster;
        let ended = self.run(&format!("topic retire {name} --cluster {} --plan", CLUSTERS[former]));
        if !ended.stdout.contains("is unhandled") {
            return;
        }
        let on_former = ledger.lock().numbers(|it| it.cluster == former);
        let mut unhandled = ledger.lock().numbers(|it| it.cluster == former && it.needs_its_record());
        if let Some(group) = self.group {
            unhandled.extend(&group.unhandled(self.stream) & &on_former);
        }
        let fault = (!unhandled.is_empty()).then(|| format!("{unhandled:?} are unhandled"));
        self.hold("no record is unhandled", fault, &ended.json());
    }

    fn lag(&self) {
        let Stream { name, reader, ledger, .. } = self.stream;
        if *reader == Reader::Nobody {
            return;
        }
        let ended = self.run(&format!("group lag {name}"));
        if ended.code == 0 && ended.json().as_array().unwrap().iter().all(|row| row["lag"] == 0) {
            let unread = ledger.lock().numbers(|it| it.fate == Fate::Unread);
            let fault = (!unread.is_empty()).then(|| format!("{unread:?} are unread"));
            self.hold("lag 0", fault, &ended.json());
        }
    }

    /// A migration without `--accept-restarts` must not cut off a running group.
    pub(crate) fn plan(&self) {
        let Stream { name, cluster, .. } = self.stream;
        let ended = self.run(&format!("topic migrate {name} --to {} --plan", CLUSTERS[1 - cluster]));
        if ended.code == 0 {
            let running = self.group.filter(|group| group.is_running() && group.cluster == *cluster);
            self.hold("can start", running.map(|group| format!("{} is running", group.name)), &ended.json());
        }
    }

    /// The other cluster must be the topic's standby.
    pub(crate) fn protection(&self) {
        let Stream { name, cluster, .. } = self.stream;
        let ended = self.run(&format!("topic show {name}"));
        if ended.code != 0 || ended.json()["failover"] != "protected" {
            return;
        }
        let standby = 1 - cluster;
        let fault = if self.fault == Some(Fault::SilentCluster(standby)) {
            Some("the standby does not respond".to_owned())
        } else {
            let is_narrow = self.site.logs(name, standby).len() < self.site.logs(name, *cluster).len();
            is_narrow.then(|| "the standby lacks partitions".to_owned())
        };
        self.hold("protected", fault, &ended.json());
    }

    fn why_not_moved(&self, group: &PlainGroup) -> Option<String> {
        if group.cluster == self.stream.cluster {
            self.why_not_ready(group, group.cluster)
        } else {
            Some(format!("{} uses {}", group.name, CLUSTERS[group.cluster]))
        }
    }

    fn why_not_ready(&self, group: &PlainGroup, cluster: usize) -> Option<String> {
        let missed = &group.unhandled(self.stream) - &group.within_reach(self.site, self.stream, cluster);
        (!missed.is_empty()).then(|| format!("{} would miss {missed:?} on {}", group.name, CLUSTERS[cluster]))
    }

    fn handed_over(&self) -> Option<&PlainGroup> {
        self.group.filter(|group| group.is_owed_a_status)
    }

    fn run(&self, line: &str) -> Exited {
        let ended = match self.fault {
            Some(fault) => self.site.run_under(fault, &format!("job-{}", self.stream.name), line),
            None => self.site.start(line).wait(),
        };
        assert_ne!(ended.code, USAGE_ERROR, "{line}: {ended:?}");
        ended
    }

    fn hold(&self, verdict: &'static str, fault: Option<String>, output: &Value) {
        self.site.count(verdict);
        if let Some(fault) = fault {
            panic!("the verdict `{verdict}` on {} is false: {fault}\n{output:#}", self.stream.name);
        }
    }
}

fn names(result: &Value, group: &PlainGroup) -> bool {
    result.to_string().contains(group.name.as_str())
}
