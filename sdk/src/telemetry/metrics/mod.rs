//! Metrics for the recorder of the `metrics` crate, if the service has installed one.
//!
//! Nothing is told per message: at intervals the numbers that are counted anyway are looked at, and the recorder is told
//! what is new. Without a recorder that look is all it costs.

mod catalogue;
mod sampler;
mod view;

use std::time::Duration;

use sampler::Sampler;
pub(crate) use view::{Member, View};

/// Publishes metrics at this pace, until `look` answers with nothing: the handle is gone.
pub(crate) async fn publish(every: Duration, look: impl Fn() -> Option<View>) {
    let mut sampler = Sampler::default();
    loop {
        tokio::time::sleep(every).await;
        let view = look();
        let is_over = view.is_none();
        // Each time: a recorder may be installed late. It is told of what comes from then on.
        metrics::with_recorder(|recorder| {
            sampler::describe(recorder);
            let mut round = sampler.round(recorder);
            if let Some(view) = view {
                view.tell(&mut round);
            }
        });
        if is_over {
            return;
        }
    }
}
