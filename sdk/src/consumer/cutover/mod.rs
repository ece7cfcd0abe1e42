//! A subscription whose topic moves as a record in the registry says.
//!
//! While it does, the subscription has two clients: one on the cluster that the group is on, its *home*, which the
//! subscription's own thread drives, and a *companion* on the other cluster, on a thread of its own. The companion waits, and
//! fetches nothing, until the group goes there; then the two change places, which takes no time that a group needs to form.
//! What is left on the cluster that was home is handled by the companion from then on, until the move is over.
//!
//! Everything follows from the last route that was read: where the clients are, whether they fetch, where they begin. What
//! has to be said and written in the registry [`Part`] finds out.

mod companion;
mod delay;
pub(crate) mod driver;
mod gaps;
mod home;
pub(super) mod itinerary;
mod lookout;
mod observer;
mod part;
mod place;
mod route_feed;
mod switch;

pub(crate) use home::PrimaryConsumer;
pub(crate) use part::Answering;
pub(crate) use place::{arrival_on, begins_anew, left_before, place_on, start_after_copy};
