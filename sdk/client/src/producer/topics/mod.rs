//! The topics of a handle: their table, the lookup of their first route, and their periodic maintenance.

mod maintenance;
mod reachability;
mod recreation;
mod resolver;
mod send_trend;
mod table;
mod topic_ref;

pub(crate) use self::resolver::{Demand, Resolver};
pub(super) use self::{
    maintenance::maintain, reachability::report_reachability, recreation::detect_recreation,
    table::TopicTable, topic_ref::TopicRef,
};
