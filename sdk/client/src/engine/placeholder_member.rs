//! The coordinator's own membership in a consumer group.

use zms_core::migration::BrokerAction;

use super::failure::EngineError;

/// The only member of a group. It consumes nothing, and leaves when another member joins or when it is dropped.
///
/// It is a placeholder for the group's consumers, and is unrelated to the standby cluster of a failover.
pub trait StandbyMember: Send + Sync {
    /// Carries out a [`BrokerAction::CommitAsMember`]. Blocks, and fails once the member has left.
    ///
    /// # Errors
    /// [`EngineError`] if the brokers deny the request or do not respond in time.
    fn commit(&self, action: BrokerAction) -> Result<(), EngineError>;

    /// Blocks until the member has left.
    fn leave(self: Box<Self>);
}
