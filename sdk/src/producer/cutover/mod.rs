pub(super) mod connector;
pub(super) mod fence;
pub(super) mod rejected;
pub(super) mod route_swap;
