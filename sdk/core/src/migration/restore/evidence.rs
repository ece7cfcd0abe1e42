//! Finds the cluster of a topic from its clients' routes and its copies on the brokers.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::{CutoverOffsets, History, Phase, Record, Safeguard, WriteFence, without},
};

/// The evidence about one topic.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// The cluster in the topic's entry, if the registry has one.
    pub entry: Option<ClusterName>,
    /// The registry's migration record.
    pub record: Record,
    /// The registry's offsets of the last migration.
    pub offsets: Option<CutoverOffsets>,
    /// The registry's offsets of past migrations.
    pub history: History,
    /// The routes of the clients that do not follow the registry.
    pub claims: Vec<Claim>,
    /// Whether any registered client follows the registry.
    pub has_followers: bool,
    /// The topic on each cluster of the registry.
    pub copies: BTreeMap<ClusterName, CopyEvidence>,
    /// The topic's groups.
    pub groups: BTreeMap<GroupName, GroupEvidence>,
}

/// One client's evidence about the topic.
#[derive(Debug, Clone)]
pub struct Claim {
    /// The cluster that the topic's producers use.
    pub cluster: ClusterName,
    /// A consumer only knows its group's cluster, unless a migration has moved both.
    pub is_producer: bool,
    /// The migration record.
    pub record: Record,
    /// The offsets of the last migration.
    pub offsets: Option<CutoverOffsets>,
    /// The offsets of past migrations.
    pub history: Option<History>,
}

/// The topic on one cluster.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct CopyEvidence {
    /// Whether it exists and accepts writes.
    pub state: CopyState,
    /// The offsets of each partition.
    pub logs: Vec<Range<i64>>,
    /// One of the topic's groups has committed there, so it is not another team's topic of the same name.
    pub is_ours: bool,
    /// A group that is not registered for the topic reads it.
    pub has_other_readers: bool,
    /// A gray release sends some clients there.
    pub is_gated: bool,
    /// It has a later record than the copy that the registry names.
    pub has_later_record: bool,
    /// Its write fence, with the values that reopening it should restore. `None` for a seal.
    pub fence: Option<WriteFence>,
}

/// The state of a topic on one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CopyState {
    /// It does not exist.
    #[default]
    Missing,
    /// It accepts writes.
    Open,
    /// It has a write fence.
    Fenced,
    /// The brokers could not be read.
    Unread,
}

/// One group of the topic.
#[derive(Debug, Clone, Default)]
pub struct GroupEvidence {
    /// The cluster in the registry's entry. `None` if the registry lacks it, or a member does not follow it.
    pub cluster: Option<ClusterName>,
    /// Only its offsets show that it exists. It may have been added after the backup, or removed on purpose.
    pub is_unregistered: bool,
    /// Its members keep their own offsets.
    pub is_broadcast: bool,
    /// Its committed offsets on each cluster where it has any, by partition.
    pub offsets: BTreeMap<ClusterName, BTreeMap<usize, i64>>,
}

/// The reason why the evidence does not show a topic's cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// Clients use a cluster that the registry lacks.
    #[error("clients use cluster {0}, which is not in the registry")]
    UnknownCluster(ClusterName),
    /// The answer depends on a cluster that could not be read.
    #[error("cluster {0} could not be read")]
    Unread(ClusterName),
    /// The topic may be on any of these clusters, each of which accepts writes.
    #[error("it accepts writes on {}, and nothing shows which is current", names(.0, " and "))]
    Several(Vec<ClusterName>),
    /// The only open copies may belong to another application.
    #[error("nothing shows that the topic of this name on {} is ours", names(.0, " or "))]
    Unproven(Vec<ClusterName>),
    /// Every copy has a write fence.
    #[error("it accepts writes on no cluster of the registry")]
    AllFenced,
    /// No cluster has the topic.
    #[error("it exists on no cluster of the registry")]
    Nowhere,
}

fn names(clusters: &[ClusterName], separator: &str) -> String {
    clusters.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(separator)
}

/// Returns the cluster that the topic's producers belong on.
///
/// # Errors
/// A [`Doubt`] if the evidence conflicts or is incomplete.
pub fn locate(evidence: &Evidence) -> Result<ClusterName, Doubt> {
    if let Some(cluster) = evidence.claimed()? {
        return Ok(cluster);
    }
    match evidence.listed().map(|cluster| (cluster, evidence.state(cluster))) {
        Some((cluster, CopyState::Unread)) => Err(Doubt::Unread(cluster.clone())),
        Some((cluster, CopyState::Open)) => evidence.beside_open_copy(cluster),
        Some((cluster, CopyState::Fenced)) if evidence.is_cutting_over() => Ok(cluster.clone()),
        listed => evidence.elsewhere(listed.is_some_and(|(_, state)| state == CopyState::Fenced)),
    }
}

impl Evidence {
    /// Returns the cluster that the registry sends producers to.
    pub fn listed(&self) -> Option<&ClusterName> {
        self.entry.as_ref().map(|entry| self.record.switched_to().unwrap_or(entry))
    }

    /// Returns the state of the topic on `cluster`.
    pub fn state(&self, cluster: &ClusterName) -> CopyState {
        self.copies.get(cluster).map_or(CopyState::Missing, |copy| copy.state)
    }

    /// Returns whether the registry itself knows that its entry names a copy which the topic has left. An
    /// operator has then set that entry, and no restore is needed to explain it.
    pub fn is_listed_on_purpose(&self) -> bool {
        self.listed().is_some_and(|cluster| match self.state(cluster) {
            CopyState::Fenced => self.record.has_fenced(cluster),
            CopyState::Missing => self.record.has_retired(cluster),
            CopyState::Open | CopyState::Unread => false,
        })
    }

    fn clusters(&self, includes: impl Fn(&ClusterName, &CopyEvidence) -> bool) -> Vec<ClusterName> {
        self.copies.iter().filter(|(name, copy)| includes(name, copy)).map(|(name, _)| name.clone()).collect()
    }

    /// Strict mode fences the source before it changes the entry.
    fn is_cutting_over(&self) -> bool {
        self.record.phase == Phase::Cut || (self.record.is_running() && self.record.rollback().is_some())
    }

    /// Returns the cluster of the clients that know the most. A client that has missed a migration names a
    /// copy that is fenced or gone, and the brokers then overrule it.
    fn claimed(&self) -> Result<Option<ClusterName>, Doubt> {
        let rank = |claim: &Claim| (claim.record.recency(), claim.is_producer);
        let highest = self.claims.iter().map(rank).max();
        let latest: Vec<&Claim> = self.claims.iter().filter(|claim| Some(rank(claim)) == highest).collect();
        let mut open = BTreeSet::new();
        for Claim { cluster, record, is_producer, .. } in latest {
            match self.copies.get(cluster).map(|copy| copy.state) {
                None => return Err(Doubt::UnknownCluster(cluster.clone())),
                Some(CopyState::Unread) => return Err(Doubt::Unread(cluster.clone())),
                Some(CopyState::Fenced | CopyState::Missing) if !without(Safeguard::CheckedClaims) => {
                    continue;
                }
                Some(_) => open.insert(cluster),
            };
            // An operator may have switched only the group.
            let is_group_alone = !is_producer && record.to.as_ref() != Some(cluster);
            // A manual switch leaves no record, so the client may have missed one that the others have followed.
            let may_be_stale = self.has_followers && record.recency() <= self.record.recency();
            let is_contested = is_group_alone || may_be_stale;
            open.extend(self.listed().filter(|it| is_contested && self.state(it) == CopyState::Open));
        }
        match open.len() {
            0 | 1 => Ok(open.pop_first().cloned()),
            _ => Err(Doubt::Several(open.into_iter().cloned().collect())),
        }
    }

    /// A migration without a fence leaves its source open, and only the later records elsewhere show it.
    fn beside_open_copy(&self, listed: &ClusterName) -> Result<ClusterName, Doubt> {
        let record = &self.record;
        let has_cut_over = record.switched_to().is_some();
        let is_closing =
            |name: &ClusterName| has_cut_over && record.from.iter().chain(&record.to).any(|it| it == name);
        let rivals = self.clusters(|name, copy| {
            // A stopped group gets its offsets on the target only when it has finished the source.
            let may_be_ours = copy.is_ours || !copy.has_other_readers;
            let is_explained = name == listed || copy.is_gated || is_closing(name);
            copy.state == CopyState::Open && copy.has_later_record && may_be_ours && !is_explained
        });
        match &rivals[..] {
            [] => Ok(listed.clone()),
            [target] if record.phase.is_before_the_flip() && record.to.as_ref() == Some(target) => {
                Ok(target.clone())
            }
            _ => Err(Doubt::Several([vec![listed.clone()], rivals].concat())),
        }
    }

    /// Finds the one open copy of a topic whose listed copy is fenced or gone.
    fn elsewhere(&self, is_fenced: bool) -> Result<ClusterName, Doubt> {
        if let Some(unread) = self.clusters(|_, copy| copy.state == CopyState::Unread).pop() {
            return Err(Doubt::Unread(unread));
        }
        let open = self.clusters(|_, copy| copy.state == CopyState::Open);
        let those = |includes: fn(&CopyEvidence) -> bool| {
            self.clusters(|name, copy| open.contains(name) && includes(copy))
        };
        let mut candidates = those(|copy| copy.is_ours);
        // A fence proves a migration, so its target is among the open copies even if no group has used it.
        if candidates.is_empty() && is_fenced {
            candidates = those(|copy| !copy.has_other_readers);
        }
        // A standby, or the target of an aborted migration, has never had a record.
        let used = those(|copy| copy.logs.iter().any(|log| log.end > 0));
        if candidates.iter().any(|name| used.contains(name)) {
            candidates.retain(|name| used.contains(name));
        }
        match &candidates[..] {
            [only] => Ok(only.clone()),
            [] if !open.is_empty() => Err(Doubt::Unproven(open)),
            [] if self.copies.values().any(|copy| copy.state == CopyState::Fenced) => Err(Doubt::AllFenced),
            [] => Err(Doubt::Nowhere),
            _ => Err(Doubt::Several(candidates)),
        }
    }
}
