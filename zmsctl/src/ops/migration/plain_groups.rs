//! Reads and describes the states of plain groups.

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_sdk::migration::{Migrator, hand_over::HandOver};

use crate::{error::CommandError, ops::CONCURRENCY, wrap};

/// Returns the states of all topics' groups.
pub(crate) async fn all(migrator: &Migrator) -> Result<Vec<HandOver>, CommandError> {
    let topics = migrator.topics_with_plain_groups().await?;
    Ok(stream::iter(&topics)
        .map(|topic| migrator.hand_overs(topic))
        .buffered(CONCURRENCY)
        .try_concat()
        .await?)
}

/// Returns the lines with a group's state, its steps and its remedy. The first begins with `prefix`.
pub(crate) fn text(prefix: &str, status: &HandOver) -> String {
    let remedy = status.remedy.as_ref().map(|remedy| wrap::hanging("    do: ", remedy) + "\n");
    let step = |(number, step): (usize, &String)| wrap::hanging(&format!("    {number}. "), step) + "\n";
    let steps: String = (1..).zip(&status.steps).map(step).collect();
    format!("{}\n{steps}{}", wrap::hanging(prefix, &status.to_string()), remedy.unwrap_or_default())
}
