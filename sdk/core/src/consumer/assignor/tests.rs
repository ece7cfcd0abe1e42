use super::{
    Assignor::{CooperativeSticky, Range, RoundRobin},
    Peer::{Negotiating, RangeOnly},
    *,
};

fn group(assignor: Option<&str>, client_ids: &[&str]) -> GroupFacts {
    let group = GroupDescription {
        assignor: assignor.map(str::to_owned),
        client_ids: client_ids.iter().map(|id| (*id).to_owned()).collect(),
        has_foreign_offsets: false,
    };
    GroupFacts { group: Some(group), format: Format::Json, ..GroupFacts::default() }
}

#[test]
fn the_live_group_decides_before_the_registry() {
    for live in [Range, RoundRobin, CooperativeSticky] {
        for (format, peer) in [(Format::Json, Negotiating), (Format::Properties, RangeOnly)] {
            let facts = GroupFacts { format, peers: vec![peer], ..group(Some(live.name()), &["a"]) };
            assert_eq!(Negotiation::new(&facts).assignor(), live);
        }
    }
}

#[test]
fn an_empty_or_unreadable_group_gets_the_assignor_of_its_expected_members() {
    let cases: [(_, &[Peer], _, _); 5] = [
        (Format::Json, &[], None, CooperativeSticky),
        (Format::Json, &[], Some(Range), Range),
        (Format::Properties, &[Negotiating], None, Range),
        (Format::Properties, &[], Some(CooperativeSticky), CooperativeSticky),
        (Format::Properties, &[RangeOnly], Some(CooperativeSticky), Range),
    ];
    for (format, peers, previous, expected) in cases {
        for base in [group(None, &[]), GroupFacts::default()] {
            let facts = GroupFacts { format, peers: peers.to_vec(), previous, ..base };
            assert_eq!(Negotiation::new(&facts).assignor(), expected, "{facts:?}");
        }
    }
}

#[test]
fn the_temporary_member_of_a_migration_is_not_followed() {
    let facts = group(Some("range"), &[MIGRATION_CLIENT_ID]);
    let mut negotiation = Negotiation::new(&facts);
    for _ in 0..=MAX_REJECTIONS {
        negotiation.handle_rejected(&facts);
        assert_eq!((negotiation.assignor(), negotiation.has_failed()), (CooperativeSticky, false));
    }
}

#[test]
fn rejections_alternate_the_protocol_while_the_assignor_is_unknown_or_unsupported() {
    for facts in [GroupFacts::default(), group(None, &["a"]), group(Some("sticky"), &["a"])] {
        let mut negotiation = Negotiation::new(&group(None, &[]));
        for expected in [Range, CooperativeSticky, Range, CooperativeSticky] {
            assert!(!negotiation.has_failed());
            negotiation.handle_rejected(&facts);
            assert_eq!(negotiation.assignor(), expected);
        }
        assert!(negotiation.has_failed());
        negotiation.handle_joined(&facts);
        assert!(!negotiation.has_failed());
    }
}

#[test]
fn a_switch_that_other_members_do_not_follow_is_reverted_and_not_repeated() {
    let peers = vec![Negotiating, Negotiating, RangeOnly];
    let facts = GroupFacts { peers, ..group(Some("cooperative-sticky"), &["a", "b"]) };
    let mut negotiation = Negotiation::new(&facts);
    for expected in [CooperativeSticky, Range] {
        negotiation.handle_joined(&facts);
        assert_eq!(negotiation.assignor(), expected);
    }
    for _ in 0..SWITCH_CHECKS {
        negotiation.handle_rejected(&facts);
        assert_eq!((negotiation.assignor(), negotiation.has_failed()), (Range, false));
    }
    negotiation.handle_rejected(&facts);
    for _ in 0..10 {
        assert_eq!(negotiation.assignor(), CooperativeSticky);
        negotiation.handle_joined(&facts);
    }
}

#[test]
fn members_do_not_switch_if_that_could_exclude_another_consumer() {
    let with_unregistered_member = group(Some("cooperative-sticky"), &["a", "plain"]);
    let unreadable = GroupFacts::default();
    for base in [with_unregistered_member, unreadable] {
        let mut negotiation = Negotiation::new(&group(None, &[]));
        let facts = GroupFacts { peers: vec![Negotiating, RangeOnly], ..base };
        for _ in 0..10 {
            negotiation.handle_joined(&facts);
            assert_eq!(negotiation.assignor(), CooperativeSticky, "{facts:?}");
        }
    }
}
