//! Asks a cluster which write fences it permits, and chooses one for a migration that starts.

use std::collections::BTreeMap;

use super::{
    Blocker, BrokerQuery, Coordinator, Step,
    begin::StartContext,
    context::{Decision, wait},
    memory::Memory,
};
use crate::{
    metadata::{
        ChangeId,
        name::{ClusterName, GroupName},
    },
    migration::{FenceKind, FencePlan, FenceSupport, Mode, WriteFence},
};

/// A request for the fences that a cluster permits.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct FenceQuery {
    /// The cluster.
    pub cluster: ClusterName,
    /// Whether to evaluate the ACL fence too.
    pub includes_acl: bool,
    /// The fence was validated when it was chosen. Only the values that it replaces are needed.
    pub is_chosen: bool,
    /// Requests [`FenceSupport::pending`] for these groups.
    pub pending_of: Option<Vec<GroupName>>,
}

impl FenceQuery {
    /// Creates a query that validates both fences.
    pub fn new(cluster: ClusterName) -> Self {
        Self { cluster, includes_acl: true, is_chosen: false, pending_of: None }
    }

    pub(super) fn of(cluster: &ClusterName, kind: Option<FenceKind>) -> Self {
        Self { includes_acl: kind == Some(FenceKind::Acl), ..Self::new(cluster.clone()) }
    }
}

/// The response to a [`FenceQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct FenceResponse {
    /// The fences that the brokers permit.
    pub support: FenceSupport,
    /// The earliest known change at or after the cutover. Needed only while Java producers are registered.
    pub topic_changed: ChangeId,
    /// The creation of each Java producer's registration, by node name.
    pub java_producers: BTreeMap<String, ChangeId>,
}

impl FenceResponse {
    /// Creates a response for a topic without Java producers.
    pub fn new(support: FenceSupport) -> Self {
        Self { support, topic_changed: ChangeId(0), java_producers: BTreeMap::new() }
    }
}

/// The coordinator's inputs for the write fence. A response expires with the
/// [`ObservedState`](super::ObservedState) that it accompanies.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct FenceInputs {
    pub(super) is_enabled: bool,
    requested: Option<FenceKind>,
    query: Option<FenceQuery>,
    response: Option<Box<Result<Option<FenceResponse>, String>>>,
    pub(super) replication_query: Option<super::ReplicationQuery>,
    pub(super) is_replicated: Option<bool>,
}

impl FenceInputs {
    pub(super) fn step_ended(&mut self, step: &Step) {
        if !matches!(step, Step::Look(_)) {
            (self.query, self.response) = (None, None);
            (self.replication_query, self.is_replicated) = (None, None);
        }
    }

    /// Reads the current values that a chosen fence would replace.
    pub(super) fn current(
        &mut self,
        cluster: &ClusterName,
        kind: FenceKind,
    ) -> Decision<Option<FenceResponse>> {
        self.ask(FenceQuery { is_chosen: true, ..FenceQuery::of(cluster, Some(kind)) })
    }

    /// Returns `None` if the driver or the engine offers no choice of fence.
    pub(super) fn ask(&mut self, query: FenceQuery) -> Decision<Option<FenceResponse>> {
        if !self.is_enabled {
            return Ok(None);
        }
        let writes = BrokerQuery::Writes { cluster: query.cluster.clone() };
        if let Some(response) = self.response.as_deref().cloned() {
            return response.map_err(|reason| wait(Blocker::NoAnswer { fact: writes, reason }));
        }
        self.query = Some(query);
        Err(Step::Look(vec![writes]))
    }
}

impl Coordinator {
    /// Makes the coordinator choose a write fence and store it in the record. `requested` applies to a migration that it
    /// starts. The driver must then serve [`fence_query`](Self::fence_query) and
    /// [`replication_query`](Self::replication_query) on every [`Step::Look`], and close and open
    /// topics as [`Record::write_fence`](crate::migration::Record::write_fence) says.
    #[must_use]
    pub fn choosing_fence(mut self, requested: Option<FenceKind>) -> Self {
        self.memory.fence_inputs = FenceInputs { is_enabled: true, requested, ..FenceInputs::default() };
        self
    }

    /// The query that belongs to the last [`Step::Look`], if there is one.
    pub fn fence_query(&self) -> Option<FenceQuery> {
        self.memory.fence_inputs.query.clone()
    }

    /// Supplies the response to [`fence_query`](Self::fence_query): `Ok(None)` if the engine offers no choice of fence.
    pub fn fence_answered(&mut self, response: Result<Option<FenceResponse>, String>) {
        let inputs = &mut self.memory.fence_inputs;
        (inputs.query, inputs.response) = (None, Some(Box::new(response)));
    }
}

impl StartContext<'_> {
    /// Chooses the fence of the source, or refuses the migration. A forced migration only stores the request.
    pub(super) fn plan_fence(
        &self,
        source: &ClusterName,
        memory: &mut Memory,
    ) -> Decision<Option<FencePlan>> {
        let inputs = &mut memory.fence_inputs;
        let requested = inputs.requested;
        let target_kind = self.target_fence().map(|fence| fence.kind());
        let plan = FencePlan { requested, target_kind, ..FencePlan::default() };
        if self.request.mode == Mode::Forced {
            return Ok(inputs.is_enabled.then_some(plan));
        }
        let Some(response) = inputs.ask(FenceQuery::of(source, requested))? else { return Ok(None) };
        let refuse = |reason| Step::Refused(vec![Blocker::NoFence { cluster: source.clone(), reason }]);
        let fence = response.support.choose(requested).map_err(refuse)?;
        if !fence.kind().suits_strict_mode() && self.request.mode == Mode::Strict {
            return Err(refuse(strict_refusal(&response.support)));
        }
        Ok(Some(FencePlan { chosen: Some((source.clone(), fence)), ..plan }))
    }

    /// The fence that an earlier migration has recorded for the target.
    pub(super) fn target_fence(&self) -> Option<WriteFence> {
        self.state.migration()?.write_fence(&self.request.to)
    }
}

const NEEDS_FENCE: &str = "strict mode needs a write fence";

pub(super) fn strict_refusal(support: &FenceSupport) -> String {
    match &support.config {
        Ok(_) => NEEDS_FENCE.to_owned(),
        Err(reason) => format!("{reason}; {NEEDS_FENCE}"),
    }
}
