use stateright::{Checker, HasDiscoveries, Model};

use super::{
    liveness::Recorder,
    refusals::{ALL, CLOSE, CONFIGS, ENDS, OPEN, Requests, each_request, on},
    scenario::{Action, Scenario},
    state::{A, B, Budgets, State},
};
use crate::migration::{FenceKind, Mode, Phase, Safeguard};

/// Explores every interleaving. Panics with a shortest trace that violates an invariant or gets stuck.
pub(super) fn holds(name: &str, scenario: Scenario) {
    if let Some(stuck) = find_stuck_state(name, scenario, true) {
        panic!("{name}: {stuck}");
    }
}

/// Checks the invariants, and describes a stuck state if there is one.
pub(super) fn find_stuck_state(name: &str, scenario: Scenario, must_migrate: bool) -> Option<String> {
    let recorder = Recorder::default();
    let scenario = Scenario { recorder: Some(recorder.clone()), ..scenario };
    let checker = scenario.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{name}: {} states, depth {}", checker.unique_state_count(), checker.max_depth());
    if let Some(path) = checker.discovery("the invariants hold") {
        panic!("{name}: {}", trace(path));
    }
    if must_migrate {
        checker.assert_any_discovery("the topic migrates");
    }
    let (count, path) = recorder.stuck(checker.model())?;
    Some(format!("{count} states have no good end, such as after\n{}", path.join("\n")))
}

fn trace(path: stateright::Path<State, Action>) -> String {
    let wrong = path.last_state().wrong.join("; ");
    let steps: Vec<String> = path.into_actions().iter().map(|action| format!("{action:?}")).collect();
    format!("{wrong} after\n{}", steps.join("\n"))
}

/// Disables a safeguard, and asserts that the expected violation becomes reachable.
pub(super) fn fails(name: &str, (safeguard, expected): (Safeguard, &'static str), scenario: Scenario) {
    let scenario = Scenario { without: Some(safeguard), expects: Some(expected), ..scenario };
    let checker = scenario.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{name}: {} states, depth {}", checker.unique_state_count(), checker.max_depth());
    let path = checker.discovery("the invariants hold");
    let path = path.unwrap_or_else(|| panic!("{name}: the expected violation is unreachable: {expected}"));
    println!("{}", trace(path));
}

fn budgets(migrations: u8) -> Budgets {
    Budgets { migrations, ..Budgets::default() }
}

/// One producer of one message, one member, one coordinator.
fn one() -> Scenario {
    Scenario { producers: 1, ..Scenario::default() }
}

fn two() -> Scenario {
    Scenario::default()
}

fn no_producer() -> Scenario {
    Scenario { producers: 0, ..Scenario::default() }
}

fn no_member() -> Scenario {
    Scenario { members: 0, ..one() }
}

/// The source dies in any phase, and returns later.
fn dying(mode: Mode) -> Scenario {
    Scenario { mode, checks_order: false, budgets: Budgets { deaths: 1, ..budgets(1) }, ..one() }
}

macro_rules! scenarios {
    ($($(#[$attribute:meta])* $name:ident = $scenario:expr;)*) => {$(
        #[test]
        #[cfg_attr(not(models), ignore = "slow: ./dev test models")]
        $(#[$attribute])*
        fn $name() {
            holds(stringify!($name), $scenario);
        }
    )*};
}

macro_rules! mutations {
    ($($(#[$attribute:meta])* $name:ident = $safeguard:ident, $expected:expr, $scenario:expr;)*) => {$(
        #[test]
        #[cfg_attr(not(models), ignore = "slow: ./dev test models")]
        $(#[$attribute])*
        fn $name() {
            fails(stringify!($name), (Safeguard::$safeguard, $expected), $scenario);
        }
    )*};
}

/// The one scenario that runs without `--cfg models`, and so without optimisation.
#[test]
fn a_topic_migrates() {
    holds("a_topic_migrates", one());
}

scenarios! {
    a_topic_migrates_there_and_back = Scenario { budgets: budgets(2), ..one() };
    the_second_cutover_attempt_succeeds = Scenario { budgets: Budgets { limits: 1, ..budgets(1) }, ..one() };
    a_group_that_starts_at_the_latest_offset_follows = Scenario { latest: true, budgets: budgets(2), ..one() };
    a_coordinator_dies_anywhere = Scenario { budgets: Budgets { crashes: 1, ..budgets(1) }, ..one() };
    a_migration_is_aborted_and_restarted = Scenario { budgets: Budgets { aborts: 1, ..budgets(2) }, ..no_producer() };
    two_coordinators_at_once = Scenario { coordinators: 2, looks_apart: true, ..no_producer() };
    a_group_of_java_members_follows = Scenario { java_members: 1, old: [0, 2], ..one() };
    java_and_sdk_members_share_a_group = Scenario { members: 2, java_members: 2, old: [0, 2], ..one() };
    the_log_ends_in_a_gap = Scenario { gap: true, ..one() };
    the_log_of_a_java_group_ends_in_a_gap = Scenario { gap: true, java_members: 1, ..one() };
    a_follower_lags_with_acks_one = Scenario { acks_one: true, ..one() };
    strict_mode_there_and_back = Scenario { mode: Mode::Strict, budgets: budgets(2), ..no_producer() };
    strict_mode_with_traffic = Scenario { mode: Mode::Strict, ..one() };
    fast_mode_with_traffic = Scenario { mode: Mode::Fast, ..one() };
    a_dead_source_is_left_and_comes_back = Scenario { mode: Mode::Forced, down: true, checks_order: false, ..one() };
    a_source_dies_in_the_middle = dying(Mode::Ordered);
    a_source_dies_in_the_middle_of_strict_mode = dying(Mode::Strict);
    a_source_dies_in_the_middle_of_fast_mode = dying(Mode::Fast);
    a_source_dies_for_good_in_the_middle = Scenario { for_good: true, ..dying(Mode::Ordered) };
    a_source_dies_for_good_in_the_middle_of_strict_mode = Scenario { for_good: true, ..dying(Mode::Strict) };
    a_source_dies_for_good_in_the_middle_of_fast_mode = Scenario { for_good: true, ..dying(Mode::Fast) };
    the_console_switches_the_topic =
        Scenario { members: 0, budgets: Budgets { foreign: 1, ..budgets(1) }, ..no_producer() };
}

/// The brokers may refuse any request from any point on.
fn refusing(mode: Mode) -> Scenario {
    Scenario { mode, failing: each_request(), ..one() }
}

/// A strict migration without clients, in which the brokers may refuse these requests.
fn strict_refusing(requests: Requests) -> Scenario {
    Scenario { mode: Mode::Strict, failing: vec![requests], members: 0, ..no_producer() }
}

/// The second migration goes back to a closed topic.
fn refusing_on_return(mode: Mode) -> Scenario {
    let mut failing = each_request();
    failing.extend([on(A, OPEN) | on(B, OPEN), on(A, CONFIGS) | on(B, ALL), on(A, ALL) | on(B, CONFIGS)]);
    Scenario { mode, failing, members: 0, budgets: budgets(2), ..no_producer() }
}

scenarios! {
    refusals_in_ordered_mode = Scenario { producers: 0, ..refusing(Mode::Ordered) };
    refusals_in_strict_mode = Scenario { producers: 0, ..refusing(Mode::Strict) };
    refusals_in_fast_mode = Scenario { producers: 0, ..refusing(Mode::Fast) };
    refusals_in_forced_mode = Scenario { producers: 0, ..refusing(Mode::Forced) };
    refusals_with_traffic = Scenario { failing: vec![CLOSE, CLOSE | OPEN | CONFIGS], ..refusing(Mode::Strict) };
    #[cfg_attr(models, ignore = "minutes")]
    refusals_with_traffic_in_ordered_mode = refusing(Mode::Ordered);
    #[cfg_attr(models, ignore = "minutes")]
    refusals_with_traffic_in_strict_mode = refusing(Mode::Strict);
    #[cfg_attr(models, ignore = "minutes")]
    refusals_with_traffic_in_fast_mode = refusing(Mode::Fast);
    #[cfg_attr(models, ignore = "minutes")]
    refusals_with_traffic_in_forced_mode = Scenario { checks_order: false, ..refusing(Mode::Forced) };
    refusals_with_a_java_group = Scenario { java_members: 1, gap: true, producers: 0, ..refusing(Mode::Ordered) };
    refusals_on_an_ordered_return = refusing_on_return(Mode::Ordered);
    refusals_on_a_strict_return = refusing_on_return(Mode::Strict);
    refusals_with_a_crash_and_an_abort =
        Scenario { budgets: Budgets { crashes: 1, aborts: 1, ..budgets(2) }, ..refusing_on_return(Mode::Strict) };
    refusals_beside_a_coordinator_with_other_credentials = Scenario {
        coordinators: 2,
        begins_in: Phase::Fence,
        failing: vec![CLOSE | OPEN, CLOSE | OPEN | CONFIGS, ENDS],
        ..strict_refusing(0)
    };
    refusals_of_the_second_step_of_a_fence = Scenario {
        fence: Some(FenceKind::Config),
        closes_half: true,
        budgets: Budgets { crashes: 1, ..budgets(2) },
        ..refusing_on_return(Mode::Strict)
    };
    timeouts_in_cut = Scenario { times_out: true, failing: vec![CLOSE, ENDS, OPEN | ENDS, ALL], ..refusing(Mode::Strict) };
    timeouts_in_cut_on_a_return =
        Scenario { times_out: true, failing: each_request(), ..refusing_on_return(Mode::Strict) };
    strict_mode_is_aborted_in_any_phase =
        Scenario { mode: Mode::Strict, budgets: Budgets { aborts: 1, ..budgets(1) }, ..one() };
    writes_are_split_into_batches = Scenario { smallest_batches: true, ..dying(Mode::Ordered) };
}

mutations! {
    refusals_leave_producers_paused = ReleaseOnRefusal, "a coordinator stopped while producers", strict_refusing(CLOSE);
    refusals_by_a_closed_source_leave_producers_paused = ReleaseToTarget, "a coordinator stopped while producers",
        strict_refusing(ALL);
    refusals_release_producers_onto_a_closed_source = ReopenSource, "the topic is closed on", strict_refusing(ENDS);
    refusals_race_with_another_coordinators_close = RollbackMark, "the topic is closed on",
        Scenario { coordinators: 2, begins_in: Phase::Fence, ..strict_refusing(CLOSE) };
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn refusals_are_a_dead_end_unless_the_coordinator_stops() {
    let scenario = Scenario { without: Some(Safeguard::StopOnRefusal), ..strict_refusing(CLOSE) };
    assert!(find_stuck_state("a refused close", scenario, false).is_some());
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn timeouts_are_a_dead_end_unless_cut_has_a_limit() {
    let scenario = Scenario { times_out: true, without: Some(Safeguard::CutTimeout), ..strict_refusing(ALL) };
    assert!(find_stuck_state("a silent source", scenario, false).is_some());
}

// Larger scenarios, run by `./dev model`.
scenarios! {
    #[cfg_attr(models, ignore = "minutes")]
    two_producers = Scenario { budgets: Budgets { limits: 1, crashes: 1, ..budgets(1) }, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    three_migrations_with_traffic = Scenario { budgets: budgets(3), ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    two_coordinators_abort_and_begin_again =
        Scenario { coordinators: 2, budgets: Budgets { aborts: 1, limits: 1, ..budgets(2) }, ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    a_producer_loses_its_session =
        Scenario { checks_order: false, budgets: Budgets { losses: 1, ..budgets(1) }, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    a_producer_loses_its_session_there_and_back =
        Scenario { checks_order: false, budgets: Budgets { losses: 1, aborts: 1, ..budgets(2) }, ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    a_producer_starts_from_its_snapshot = Scenario { offline_producers: 2, checks_order: false, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    a_java_producer_takes_no_part = Scenario { java_producers: 2, checks_order: false, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    a_producer_starts_late = Scenario { late_producers: 2, reads_in_halves: true, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    members_start_late_and_share = Scenario { members: 2, late_members: 2, rebalances: true, old: [0, 2], ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    two_members_there_and_back = Scenario { members: 2, rebalances: true, budgets: budgets(2), ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    a_member_loses_its_session =
        Scenario { members: 2, checks_order: false, budgets: Budgets { member_losses: 1, ..budgets(1) }, ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    a_member_crashes = Scenario {
        commits_later: true,
        budgets: Budgets { member_crashes: 1, ..budgets(1) },
        messages: 2,
        ..one()
    };
    #[cfg_attr(models, ignore = "minutes")]
    clients_read_in_halves =
        Scenario { reads_in_halves: true, members_read_in_halves: true, budgets: budgets(2), ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    a_send_times_out = Scenario { messages: 2, budgets: Budgets { timeouts: 1, ..budgets(1) }, ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    a_follower_lags_and_a_session_is_lost =
        Scenario { acks_one: true, checks_order: false, budgets: Budgets { losses: 1, ..budgets(1) }, ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    the_target_has_more_partitions =
        Scenario { partitions: [1, 2], keys: 2, messages: 2, members: 2, rebalances: true, ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    a_java_member_stops_and_starts = Scenario {
        java_members: 1,
        coordinators: 2,
        budgets: Budgets { stops: 1, ..budgets(1) },
        ..one()
    };
    #[cfg_attr(models, ignore = "minutes")]
    strict_mode_keeps_order_without_sessions =
        Scenario { mode: Mode::Strict, budgets: Budgets { losses: 1, ..budgets(1) }, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    strict_mode_keeps_order_there_and_back =
        Scenario { mode: Mode::Strict, budgets: Budgets { losses: 1, ..budgets(2) }, ..one() };
    #[cfg_attr(models, ignore = "minutes")]
    strict_mode_keeps_order_with_java_producers = Scenario { mode: Mode::Strict, java_producers: 2, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    fast_mode_keeps_each_producers_order = Scenario { mode: Mode::Fast, messages: 2, in_flight: 2, ..two() };
    #[cfg_attr(models, ignore = "minutes")]
    a_dead_source_and_a_lost_session = Scenario {
        mode: Mode::Forced,
        down: true,
        checks_order: false,
        budgets: Budgets { losses: 1, ..budgets(1) },
        ..two()
    };
}

mutations! {
    a_deleted_record_lets_an_old_write_through = KeptRecord, "a write for one migration took effect on another",
        Scenario { budgets: Budgets { aborts: 1, limits: 1, ..budgets(2) }, ..no_member() };
    an_acknowledgement_of_an_earlier_round_counts = AckOfRound, "the topic cut over",
        Scenario { acknowledges_later: true, budgets: Budgets { limits: 1, ..budgets(1) }, ..no_member() };
    a_round_has_two_pauses = OnePauseInRound, "the topic cut over",
        Scenario { acknowledges_later: true, budgets: Budgets { limits: 1, ..budgets(1) }, ..no_member() };
    members_without_a_start_repeat_the_targets_past = FixedStart, "an old message of the target",
        Scenario { old: [0, 2], ..no_producer() };
    a_start_at_the_end_skips_what_a_straggler_sent = OwnStart, "a start offset was stored above",
        Scenario {
            checks_order: false,
            accepts_stragglers: true,
            budgets: Budgets { losses: 1, ..budgets(2) },
            ..one()
        };
    a_fence_before_members_are_ready_finds_one_active = ReadyMembers, "a member handles the target",
        Scenario { late_members: 1, members_read_in_halves: true, budgets: budgets(2), ..no_producer() };
    a_plain_commit_rewinds_a_group = MemberCommit, "a message was handled twice",
        Scenario {
            java_members: 1,
            coordinators: 2,
            budgets: Budgets { stops: 1, ..budgets(1) },
            begins_in: Phase::Drain,
            // Closing the source would change the record's version, which also stops a stale commit.
            accepts_stragglers: true,
            ..one()
        };
    a_source_left_open_takes_messages = Closing, "the migration ended with the old cluster still open", one();
    a_record_and_a_node_read_apart_mislead = ReadingOrder, "a message was stored on the target",
        Scenario { reads_in_halves: true, budgets: budgets(2), ..no_member() };
    a_migration_starts_from_a_stale_source = CheckedBeginning, "a migration started from a cluster other",
        Scenario { members: 0, budgets: Budgets { foreign: 1, ..budgets(1) }, ..no_producer() };
    cutover_offsets_miss_acked_records = AckedOffsets, "the cutover offsets are below",
        Scenario { acks_one: true, ..no_member() };
    cutover_offsets_are_read_too_early = Settling, "a message was handled before one that precedes it",
        Scenario { mode: Mode::Fast, messages: 2, ..one() };
    an_aborted_way_back_leaves_the_target_open = CloseAfterAbort, "an aborted migration left the target open",
        Scenario { budgets: Budgets { aborts: 1, ..budgets(2) }, ..no_producer() };
    a_producer_deregisters_with_sends_in_flight = LeavingLast, "a message was stored on the source",
        Scenario { budgets: Budgets { leaves: 1, ..budgets(1) }, ..no_member() };
    a_dead_source_is_forgotten = ForcedTail, "the migration ended with messages",
        Scenario { mode: Mode::Forced, down: true, checks_order: false, late_members: 1, ..one() };
    a_java_group_switches_too_early = FinalEndBeforeMove, "a Java group switched while the source",
        Scenario { java_members: 1, ..one() };
    final_offsets_are_read_too_early = StillFinalEnd, "the migration ended with messages",
        Scenario { acks_one: true, checks_order: false, budgets: Budgets { losses: 1, ..budgets(1) }, ..one() };
    a_target_is_opened_too_early = LateOpening, "strict mode opened its target",
        Scenario { mode: Mode::Strict, budgets: budgets(2), ..no_producer() };
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_java_group_is_stuck_unless_the_coordinator_switches_it() {
    let scenario = Scenario { java_members: 1, without: Some(Safeguard::CoordinatorMoves), ..one() };
    assert!(find_stuck_state("a group of Java members", scenario, false).is_some());
}

/// The group's entry and its group record have their own versions, which change with every switch. The
/// additional check of the migration record costs nothing, but the model finds no violation without it.
#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_group_switch_is_safe_without_the_record_check() {
    let scenario =
        Scenario { budgets: budgets(2), without: Some(Safeguard::CheckedGroupMove), ..no_producer() };
    holds("group switch", scenario);
}

/// The coordinator does not wait for a producer that has deregistered. Listing the producers again before the
/// cutover cannot restore order: one that lost its session and keeps sending is in neither list.
#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn listing_again_does_not_restore_the_order_of_a_lost_session() {
    let scenario = Scenario { messages: 1, budgets: Budgets { losses: 1, ..budgets(1) }, ..two() };
    let checker = scenario.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let path = checker.discovery("the invariants hold").expect("a reordering");
    assert_eq!(path.last_state().wrong, ["a message was handled before one that precedes it"]);
}

mod history_copy {
    use super::{super::copy::CopyScenario, *};

    /// The source retains one handled record.
    fn copying(scenario: Scenario) -> Scenario {
        Scenario { copy: CopyScenario::On, old: [1, 0], ..scenario }
    }

    fn strict() -> Scenario {
        Scenario { mode: Mode::Strict, ..copying(one()) }
    }

    fn silent_source() -> Scenario {
        Scenario { times_out: true, failing: vec![OPEN | ENDS, ALL], begins_in: Phase::Fence, ..strict() }
    }

    #[test]
    #[cfg_attr(not(models), ignore = "slow: ./dev test models")]
    fn timeouts_are_a_dead_end_unless_the_final_copy_has_a_limit() {
        let scenario = Scenario { without: Some(Safeguard::FinalCopyTimeout), ..silent_source() };
        assert!(find_stuck_state("a silent source during a copy", scenario, false).is_some());
    }

    /// A producer without a session can write to the source during the cutover, where a second copier finds the record.
    fn competing() -> Scenario {
        Scenario {
            coordinators: 2,
            members: 0,
            budgets: Budgets { losses: 1, ..budgets(1) },
            accepts_stragglers: true,
            begins_in: Phase::Prepare,
            old: [0, 0],
            ..copying(one())
        }
    }

    /// The second migration copies nothing, and the first one's copier may still be running.
    fn aborted() -> Scenario {
        let budgets = Budgets { aborts: 1, ..budgets(2) };
        Scenario { coordinators: 2, members: 0, budgets, begins_in: Phase::Prepare, ..copying(no_producer()) }
    }

    scenarios! {
        is_complete_and_ordered = Scenario { messages: 2, gap: true, ..copying(one()) };
        works_in_strict_mode = strict();
        keeps_partitions = Scenario { partitions: [2, 2], keys: 2, messages: 2, begins_in: Phase::Fence, ..copying(one()) };
        includes_records_above_the_high_watermark = Scenario { acks_one: true, ..copying(one()) };
        survives_a_coordinator_crash = Scenario { budgets: Budgets { crashes: 1, ..budgets(1) }, ..copying(one()) };
        survives_a_crash_in_strict_mode = Scenario { budgets: Budgets { crashes: 1, ..budgets(1) }, ..strict() };
        survives_hold_expiry = Scenario { budgets: Budgets { limits: 1, ..budgets(1) }, ..copying(one()) };
        finishes_with_two_coordinators =
            Scenario { coordinators: 2, java_members: 1, begins_in: Phase::Prepare, ..copying(no_producer()) };
        is_skipped_by_a_java_group = Scenario { java_members: 1, ..copying(one()) };
        is_skipped_by_a_late_consumer = Scenario { late_members: 1, members_read_in_halves: true, ..copying(no_producer()) };
        is_skipped_after_a_lost_session =
            Scenario { budgets: Budgets { member_losses: 1, ..budgets(1) }, ..copying(no_producer()) };
        is_skipped_by_an_old_consumer =
            Scenario { copy: CopyScenario::OldConsumers, late_members: 1, begins_in: Phase::Prepare, ..copying(one()) };
        is_skipped_after_an_abort = Scenario { budgets: Budgets { aborts: 1, ..budgets(2) }, ..copying(no_producer()) };
        #[cfg_attr(models, ignore = "minutes")]
        commits_nothing_after_an_abort = aborted();
        releases_producers_when_refused = Scenario { copy: CopyScenario::Refused, ..copying(one()) };
        releases_producers_when_refused_in_strict_mode = Scenario { copy: CopyScenario::Refused, ..strict() };
        finishes_when_the_source_cannot_be_reopened =
            Scenario { failing: vec![CLOSE | OPEN | CONFIGS], begins_in: Phase::Fence, ..strict() };
        stops_when_other_requests_are_refused = copying(Scenario { producers: 0, ..refusing(Mode::Strict) });
        is_abandoned_after_timeouts_of_a_closed_source = silent_source();
        is_abandoned_when_the_source_dies = Scenario { producers: 0, ..copying(dying(Mode::Ordered)) };
        is_abandoned_when_the_source_dies_for_good = Scenario { for_good: true, ..copying(dying(Mode::Strict)) };
    }

    /// Checks the invariants only: without a consumer, the migration cannot end.
    #[test]
    #[ignore = "minutes"]
    fn a_stalled_coordinator_appends_nothing_after_the_cutover() {
        find_stuck_state("a stalled coordinator", competing(), false);
    }

    mutations! {
        needs_the_remainder = CopyRemainder, "the copy differs", copying(one());
        needs_late_start_offsets = StartAfterCopy, "an old message of the target", copying(one());
        needs_the_epoch = CopyEpoch, "a copied record", competing();
        needs_the_check_before_a_commit = CheckedCopyCommit, "a copied record", aborted();
    }
}
