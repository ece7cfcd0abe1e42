//! Measures the clusters of all pools for the rules on `load`.

use std::time::Duration;

use tokio::{sync::Mutex, time::Instant};

use crate::{
    context::Context,
    error::CommandError,
    ops::placement::{self, LoadRow},
};

/// A measurement asks about every partition, so all rules share one for this long.
const MAX_AGE: Duration = Duration::from_secs(60);

pub(crate) struct Loads {
    /// It has its own session, which starts with the first measurement.
    pub(crate) context: Context,
    last: Mutex<Option<(Instant, Vec<LoadRow>)>>,
}

impl Loads {
    pub(crate) fn new(context: &Context) -> Self {
        Self { context: context.for_monitoring(), last: Mutex::default() }
    }

    /// Returns a cluster's load in percent.
    pub(crate) async fn of(&self, cluster: &str) -> Result<f64, CommandError> {
        let mut last = self.last.lock().await;
        let rows = match last.take().filter(|(at, _)| at.elapsed() < MAX_AGE) {
            Some(recent) => recent,
            None => (Instant::now(), Box::pin(placement::all_rows(&self.context, |_, _| true)).await?),
        };
        let (_, rows) = last.insert(rows);
        let row = rows.iter().find(|row| row.cluster == cluster);
        let row = row.ok_or_else(|| CommandError::Missing(format!("cluster {cluster} is in no pool")))?;
        row.load.ok_or_else(|| CommandError::Unavailable(row.problem.clone().unwrap_or_default()))
    }
}
