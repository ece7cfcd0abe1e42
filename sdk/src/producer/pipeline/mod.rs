pub(super) mod acked;
pub(super) mod delivery;
pub(super) mod first_route;
pub(super) mod hold;
pub(super) mod topic;
