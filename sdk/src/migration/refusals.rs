//! Tells a coordinator which failed broker requests are refusals. It retries all others.

use zms_core::migration::{BrokerAction, BrokerQuery, Coordinator, Refusal};

use crate::engine::{EngineError, FailureKind};

/// Reports a failed query if it was refused, and returns the error text.
pub(super) fn query_failed(coordinator: &mut Coordinator, query: &BrokerQuery, error: EngineError) -> String {
    report(coordinator, Refusal::of_query(query.clone(), error.reason.clone()), error)
}

/// Reports the outcome of an action.
pub(super) fn action_ended(
    coordinator: &mut Coordinator,
    action: &BrokerAction,
    outcome: Result<(), EngineError>,
) {
    let outcome = outcome.map_err(|error| {
        report(coordinator, Refusal::of_action(action.clone(), error.reason.clone()), error)
    });
    coordinator.acted(action, outcome);
}

fn report(coordinator: &mut Coordinator, refusal: Refusal, error: EngineError) -> String {
    use FailureKind::{Denied, Rejected, TooLarge, Undecodable, Unsuited};
    if matches!(error.kind, Denied | Rejected | TooLarge | Undecodable | Unsuited) {
        coordinator.refused(refusal.denied(error.kind == Denied));
    }
    error.reason
}
