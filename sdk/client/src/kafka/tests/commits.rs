//! Offset commits.

use super::*;

fn committed(cluster: &MockCluster) -> Vec<CommittedOffset> {
    admin(cluster).committed(&group(), &topic("orders"), TIMEOUT).unwrap()
}

#[test]
fn a_committed_offset_is_read_back_with_its_metadata() {
    let (cluster, member) = with_member(3);
    let positions =
        vec![CommittedOffset { partition: 0, offset: 5, metadata: "z1;done:7,9 é".to_owned() }, at(2, 8)];
    member.client.commit(&positions).unwrap();
    assert_eq!(member.client.committed(&[0, 1, 2], TIMEOUT).unwrap(), positions);
    assert_eq!(committed(&cluster), positions);
    member.client.close();
}

#[test]
fn the_next_member_starts_at_the_committed_offset() {
    let cluster = filled(1, 5);
    let member = Member::receiving(&cluster, 5);
    member.client.commit(&[at(0, 5)]).unwrap();
    member.client.close();
    assert_eq!(committed(&cluster), [at(0, 5)], "closing commits nothing of its own");

    fill(&cluster, 0, 5..6);
    let member = Member::receiving(&cluster, 1);
    assert_eq!(member.texts(), ["5"]);
    member.client.close();
}

#[test]
fn closing_commits_nothing() {
    let cluster = filled(1, 5);
    let member = Member::receiving(&cluster, 5);
    member.client.close();
    assert_eq!(committed(&cluster), []);
}

#[test]
fn a_failed_commit_is_reported_and_the_member_continues() {
    for error in
        [BrokerError::IllegalGeneration, BrokerError::RebalanceInProgress, BrokerError::UnknownMember]
    {
        let cluster = filled(1, 10);
        let mut member = Member::receiving(&cluster, 10);
        member.client.commit(&[at(0, 5)]).unwrap();
        cluster.fail_requests(Api::OffsetCommit, &[error]);
        let failed = member.client.commit(&[at(0, 10)]).unwrap_err();
        assert_eq!(failed.kind, FailureKind::Superseded, "{error:?}: {failed}");
        assert_eq!(committed(&cluster), [at(0, 5)], "{error:?}");

        fill(&cluster, 0, 10..20);
        member.poll_until("go on", |member| member.texts().contains(&"19".to_owned()));
        member.client.commit(&[at(0, 20)]).unwrap();
        assert_eq!(committed(&cluster), [at(0, 20)], "{error:?}");
        member.client.close();
    }
}

#[test]
fn a_coordinator_that_is_starting_is_waited_for() {
    let (cluster, member) = with_member(1);
    cluster.fail_requests(Api::OffsetCommit, &[BrokerError::CoordinatorLoading]);
    member.client.commit(&[at(0, 3)]).unwrap();
    assert_eq!(committed(&cluster), [at(0, 3)]);
    member.client.close();
}

#[test]
fn metadata_that_the_broker_finds_too_long_is_an_error() {
    let (cluster, member) = with_member(1);
    cluster.fail_requests(Api::OffsetCommit, &[BrokerError::OffsetMetadataTooLarge]);
    let error = member.client.commit(&[at(0, 3)]).unwrap_err();
    assert_eq!(error.kind, FailureKind::TooLarge);
    member.client.commit(&[at(0, 3)]).unwrap();
    member.client.close();
}

#[test]
fn offsets_can_be_committed_during_a_revocation() {
    let cluster = filled(1, 5);
    let on_revoke: OnRevoke = Box::new(|control, partitions, lost| {
        assert!(!lost);
        assert_eq!(partitions, [0]);
        control.commit(&[at(0, 4)]).unwrap();
    });
    let mut member = Member::join(&cluster, Listener::with(Box::new(as_committed), on_revoke));
    member.receive(5);
    let listener = Arc::clone(&member.listener);
    member.client.close();
    assert!(listener.held().is_empty(), "closing tells the listener");
    assert_eq!(committed(&cluster), [at(0, 4)]);
}

/// Polls until the latest asynchronous commit has a result.
fn commit_result(member: &mut Member) -> Result<(), EngineError> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(answer) = member.client.poll_commit() {
            return answer;
        }
        assert!(Instant::now() < deadline, "a commit is not answered");
        member.poll();
    }
}

#[test]
fn an_asynchronous_commit_completes_between_polls() {
    let (cluster, mut member) = with_member(2);
    assert!(member.client.poll_commit().is_none());
    let positions = vec![CommittedOffset { partition: 0, offset: 5, metadata: "text".to_owned() }, at(1, 8)];
    member.client.begin_commit(&positions).unwrap();
    commit_result(&mut member).unwrap();
    assert!(member.client.poll_commit().is_none(), "the answer comes once");
    assert_eq!(committed(&cluster), positions);

    cluster.fail_requests(Api::OffsetCommit, &[BrokerError::RebalanceInProgress]);
    member.client.begin_commit(&[at(0, 6)]).unwrap();
    assert_eq!(commit_result(&mut member).unwrap_err().kind, FailureKind::Superseded);
    member.client.begin_commit(&[at(0, 7)]).unwrap();
    commit_result(&mut member).unwrap();
    assert_eq!(committed(&cluster)[0], at(0, 7));
    member.client.close();
}

#[test]
fn a_commit_in_flight_blocks_neither_the_next_nor_a_close() {
    let (cluster, mut member) = with_member(1);
    for offset in 1..=50 {
        member.client.begin_commit(&[at(0, offset)]).unwrap();
    }
    commit_result(&mut member).unwrap();
    assert_eq!(committed(&cluster), [at(0, 50)]);
    member.client.begin_commit(&[at(0, 51)]).unwrap();
    member.client.close();
}

#[test]
fn a_retried_commit_does_not_overwrite_a_newer_one() {
    for is_synchronous in [true, false] {
        let (cluster, mut member) = with_member(2);
        cluster.fail_requests(Api::OffsetCommit, &[BrokerError::CoordinatorLoading]);
        // Partition 1 shows when the retry has arrived.
        member.client.begin_commit(&[at(0, 38), at(1, 1)]).unwrap();
        if is_synchronous {
            member.client.commit(&[at(0, 39)]).unwrap();
        } else {
            member.client.begin_commit(&[at(0, 39)]).unwrap();
        }
        commit_result(&mut member).unwrap();
        member.poll_until("the retry arrives", |_| committed(&cluster).len() == 2);
        assert_eq!(committed(&cluster), [at(0, 39), at(1, 1)]);
        member.client.close();
    }
}
