pub(super) mod recreation;
pub(super) mod resolver;
pub(super) mod table;
pub(super) mod topic_ref;
