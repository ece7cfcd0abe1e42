//! Finds the copies that a standalone reader must still read, from its `start_at` offsets and the topic's history.

use std::{collections::BTreeMap, sync::Arc};

use zms_core::{
    metadata::name::ClusterName,
    migration::{ActiveMigration, History},
    routing::route::GroupRoute,
};

use crate::consumer::options::mode::ModeOptions;

/// What a reader does before it reads the topic's current cluster.
#[derive(Debug, Default)]
pub(super) struct MissedCopies {
    /// In the order of the migrations.
    pub(super) visits: Vec<Visit>,
    pub(super) gaps: Vec<Gap>,
}

#[derive(Debug)]
pub(super) struct Visit {
    pub(super) route: Arc<GroupRoute>,
    /// Where the partitions without an offset start, if the topic came here after the reader had stopped.
    pub(super) arrival: Option<Vec<i64>>,
    /// Where to stop if the topic has returned here, because the later records follow those of other clusters.
    pub(super) limits: Option<Vec<i64>>,
}

/// Records that the reader may have missed, and cannot read.
#[derive(Debug)]
pub(super) struct Gap {
    pub(super) cluster: ClusterName,
    pub(super) records: Option<i64>,
    pub(super) reason: &'static str,
}

/// The time that the topic has spent on one cluster between two migrations. Offsets are empty if unknown.
#[derive(Debug)]
struct Stay<'a> {
    cluster: &'a ClusterName,
    start: &'a [i64],
    end: &'a [i64],
}

impl MissedCopies {
    pub(super) fn find(route: &GroupRoute, options: &ModeOptions) -> Self {
        let mut missed = Self::default();
        let Some(migration) = &route.moving else { return missed };
        let stays = stays(route, migration);
        let offsets = |stay: &Stay<'_>| options.start_at.get(stay.cluster.as_str());
        let has_read = |stay: &Stay<'_>| offsets(stay).is_some_and(|offsets| stay.has_begun(offsets));
        let first_known = || stays.iter().position(|stay| offsets(stay).is_some());
        let Some(stopped_in) = stays.iter().rposition(has_read).or_else(first_known) else { return missed };
        if stopped_in == 0
            && migration.history.as_ref().is_some_and(|it| it.moves.len() >= History::MAX_MOVES)
        {
            missed.add_gap(
                &stays[0],
                None,
                "the offsets may predate the oldest migration that the registry remembers",
            );
        }
        let current = stays.len() - 1;
        for (at, stay) in stays[..current].iter().enumerate() {
            let next_here = stays[at + 1..].iter().find(|later| later.cluster == stay.cluster);
            let is_missed = at >= stopped_in;
            let unread = stay.unread(offsets(stay), is_missed, options);
            // The reader learns from its last source where to start on the current cluster.
            let leads_on = at + 1 == current && offsets(&stays[current]).is_none();
            let is_due = (is_missed || offsets(stay).is_some()) && unread != Some(0);
            let record = &migration.record.value;
            if let Some(next) = next_here
                && (record.retirements(stay.cluster) > 0 || next.begins_before_the_end_of(stay))
            {
                if is_due || offsets(stay).is_some() {
                    let reason = "its copy was deleted and created again, and start_at cannot tell which copy an \
                                  offset belongs to; a group with start_offsets can";
                    missed.add_gap(stay, None, reason);
                }
                continue;
            }
            let spec = migration.spec(stay.cluster).filter(|_| !record.has_retired(stay.cluster));
            match spec {
                Some(spec) if is_due || leads_on => missed.visits.push(Visit {
                    route: Arc::new(GroupRoute { cluster: Arc::clone(spec), ..route.clone() }),
                    arrival: (at > stopped_in).then(|| stay.start.to_vec()),
                    limits: next_here.map(|next| next.start.to_vec()),
                }),
                None if is_due => {
                    missed.add_gap(stay, unread, "its copy is retired, or the route lacks the cluster");
                }
                _ => {}
            }
        }
        missed
    }

    fn add_gap(&mut self, stay: &Stay<'_>, records: Option<i64>, reason: &'static str) {
        self.gaps.push(Gap { cluster: stay.cluster.clone(), records, reason });
    }
}

/// Returns the stays that the registry remembers, of which the last is the current one.
fn stays<'a>(route: &'a GroupRoute, migration: &'a ActiveMigration) -> Vec<Stay<'a>> {
    let past = migration.history.iter().flat_map(|history| &history.moves);
    let mut moves: Vec<_> = past.map(|it| (&it.from, &it.to, &it.final_to[..], &it.base_start[..])).collect();
    // A migration enters the history only when it ends.
    let record = &migration.record.value;
    if let Some((from, to)) = record.from.as_ref().zip(record.to.as_ref())
        && record.is_running()
        && *to == route.cluster.name
    {
        let marks = migration.current_marks();
        moves.push((from, to, &[], marks.map_or(&[], |marks| &marks.base_start)));
    }
    moves.retain(|(from, to, ..)| from != to);
    let mut stays: Vec<Stay<'a>> = Vec::new();
    let mut arrival = None;
    let departures = moves.into_iter().map(|(from, to, end, start)| (from, end, Some((to, start))));
    for (cluster, end, next) in departures.chain([(&route.cluster.name, &[][..], None)]) {
        // After a manual switch, the topic is not where its last migration has left it.
        let known =
            std::mem::replace(&mut arrival, next).filter(|(to, start)| *to == cluster && !start.is_empty());
        let earlier = || stays.iter().rfind(|stay| stay.cluster == cluster).map(|stay| stay.end);
        let start = known.map(|(_, start)| start).or_else(earlier).unwrap_or_default();
        stays.push(Stay { cluster, start, end });
    }
    stays
}

impl Stay<'_> {
    fn has_begun(&self, offsets: &BTreeMap<i32, i64>) -> bool {
        offsets.iter().any(|(partition, offset)| *offset > at(self.start, *partition))
    }

    fn begins_before_the_end_of(&self, earlier: &Self) -> bool {
        self.start.iter().zip(earlier.end).any(|(start, end)| start < end)
    }

    /// Returns the number of unread offsets, if the end is known. A partition without an offset counts only if the
    /// stay `is_missed`, because a reader that has gone on has not wanted it.
    fn unread(
        &self,
        offsets: Option<&BTreeMap<i32, i64>>,
        is_missed: bool,
        options: &ModeOptions,
    ) -> Option<i64> {
        let is_wanted = |partition: &i32| options.partitions.as_ref().is_none_or(|it| it.contains(partition));
        let unread = |(partition, end): (i32, &i64)| {
            let stored = offsets.and_then(|offsets| offsets.get(&partition)).copied();
            let next = stored.or(is_missed.then_some(0))?.max(at(self.start, partition));
            Some((end - next).max(0))
        };
        let wanted = (0..).zip(self.end).filter(|(partition, _)| is_wanted(partition));
        (!self.end.is_empty()).then(|| wanted.filter_map(unread).sum())
    }
}

/// A partition that was added later starts and ends at 0.
pub(super) fn at(offsets: &[i64], partition: i32) -> i64 {
    usize::try_from(partition).ok().and_then(|index| offsets.get(index)).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use zms_core::{
        metadata::ClusterSpec,
        migration::{CopyNote, PastCutoverOffsets, Record, Versioned},
    };

    use super::*;
    use crate::consumer::options::mode::tests::route;

    /// The topic has one partition, and gets ten records in each stay on the clusters of `path`.
    fn plan(path: &str, start_at: &[(char, i64)], retired: &str) -> String {
        let name = |cluster: char| ClusterName::new(cluster.to_string()).unwrap();
        let spec = |cluster| Arc::new(ClusterSpec { name: name(cluster), ..(*route().cluster).clone() });
        let clusters: Vec<char> = path.chars().collect();
        let records =
            |cluster, stays: usize| vec![10 * i64::try_from(path[..stays].matches(cluster).count()).unwrap()];
        let past = |(at, pair): (usize, &[char])| PastCutoverOffsets {
            id: at.to_string(),
            from: name(pair[0]),
            to: name(pair[1]),
            drain_to: Vec::new(),
            final_to: records(pair[0], at + 1),
            base_start: records(pair[1], at + 1),
            is_copied: None,
            expires_at_ms: None,
        };
        let mut record = Record::parse("/", br#"{"schema":1,"phase":"idle"}"#).unwrap().unwrap();
        for cluster in retired.chars() {
            record.set_copy_note(&name(cluster), Some(&CopyNote::Retired));
        }
        let moving = ActiveMigration {
            record: Versioned::new(record, 1),
            marks: None,
            history: Some(History { moves: clusters.windows(2).enumerate().map(past).collect(), switches: Vec::new() }),
            part: None,
            node: None,
            position: None,
            removed: Vec::new(),
            specs: "abc".chars().map(spec).collect(),
        };
        let route = GroupRoute {
            cluster: spec(*clusters.last().unwrap()),
            moving: Some(Arc::new(moving)),
            ..route()
        };
        let start_at =
            start_at.iter().map(|(cluster, offset)| (cluster.to_string(), [(0, *offset)].into())).collect();
        let missed = MissedCopies::find(&route, &ModeOptions { start_at, ..ModeOptions::default() });
        let bound = |offsets: &Option<Vec<i64>>| offsets.as_ref().map_or_default(|it| it[0].to_string());
        let visits = missed
            .visits
            .iter()
            .map(|it| format!("{}:{}..{}", it.route.cluster.name, bound(&it.arrival), bound(&it.limits)));
        let gaps = missed.gaps.iter().map(|it| format!("gap {} {:?}", it.cluster, it.records));
        visits.chain(gaps).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_reader_visits_what_it_has_missed_in_order_or_reports_it() {
        for (path, start_at, retired, expected) in [
            ("ab", &[][..], "", ""),
            ("ab", &[('a', 4)], "", "a:.."),
            ("ab", &[('b', 4)], "", ""),
            ("ab", &[('a', 10), ('b', 4)], "", ""),
            ("ab", &[('a', 7), ('b', 4)], "", "a:.."),
            ("aba", &[('a', 10), ('b', 4)], "", "b:.."),
            ("aba", &[('a', 4)], "", "a:..10, b:0.."),
            ("aba", &[('a', 14)], "", ""),
            ("abc", &[('a', 4)], "", "a:.., b:0.."),
            ("abab", &[('a', 4)], "", "a:..10, b:0..10, a:10.."),
            ("abc", &[('a', 4)], "b", "a:.., gap b Some(10)"),
            ("abc", &[('a', 10), ('b', 4)], "a", "b:.."),
            ("aba", &[('a', 10), ('b', 4)], "a", "b:.., gap a None"),
        ] {
            assert_eq!(plan(path, start_at, retired), expected, "{path} {start_at:?} {retired}");
        }
    }
}
