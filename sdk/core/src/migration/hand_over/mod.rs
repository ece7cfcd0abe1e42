//! Tracks the groups that do not read the registry, and whose owners restart them on the topic's new cluster.
//!
//! A [`PlainGroup`] has a [`Position`] on each cluster that its topic has used. The driver reads the group,
//! then the topic's [`Route`], and then the [`CopyState`] on each cluster. It calls
//! [`follow`](PlainGroup::follow), [`observe`](PlainGroup::observe) and [`conclude`](PlainGroup::conclude) in
//! that order. The result gives both the group's [`Progress`] and the offsets to commit, whether or not the
//! driver stores it.
//!
//! A [`ShareGroup`] has no position that could be read. It only remembers the copies that it may lack.

mod codec;
mod group;
mod new_partitions;
mod position;
mod progress;
mod route;
mod share_group;

pub use self::{
    group::{Copies, PlainGroup},
    new_partitions::NewPartitions,
    position::{Backlog, CopyState, Position, Start},
    progress::{Progress, Uncertainty},
    route::{Arrival, Route},
    share_group::{ShareGroup, Stay},
};
