//! Creates and changes clusters, topics and groups, in the registry and on the brokers.

pub(crate) mod alteration;
pub(crate) mod clusters;
pub(crate) mod group_edit;
pub(crate) mod import;
pub(crate) mod ownership;
pub(crate) mod reset;
pub(crate) mod reset_history;
pub(crate) mod standby;
pub(crate) mod switch_check;
pub(crate) mod topic_creation;
pub(crate) mod topic_edit;
