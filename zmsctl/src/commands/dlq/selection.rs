//! The options that select the letters of a command.

use std::{mem, ops::ControlFlow, time::Duration};

use clap::Args;
use zms_sdk_client::{TopicName, consumer::ConsumeFrom};

use super::display::HEADING;
use crate::{
    context::Output,
    error::CommandError,
    ops::{
        backlog::failures::{
            letter::{Letter, LetterId, PREFIX},
            progress::Progress,
        },
        failure_topics::letters::{
            selection::{Scan, Selection},
            source::Source,
        },
    },
    output::print::{self, StdoutError, note},
    text::plural,
    time,
};

#[derive(Debug, Args)]
#[command(next_help_heading = "Selection")]
pub(super) struct SelectionArgs {
    /// Only the letters with these ids. Repeatable.
    #[arg(long, value_delimiter = ',', value_name = "ID,…")]
    id: Vec<LetterId>,
    /// Leave out the letters with these ids. Repeatable.
    #[arg(long, value_delimiter = ',', value_name = "ID,…")]
    except: Vec<LetterId>,
    /// Only letters with this key.
    #[arg(long)]
    key: Option<String>,
    /// Only letters whose error contains this text.
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Only letters that came from this topic.
    #[arg(long, value_name = "TOPIC")]
    origin: Option<TopicName>,
    /// Only letters that failed at or after this time: a date (UTC), 2024-05-01T12:00Z, or -2h (two hours ago).
    #[arg(long, allow_hyphen_values = true, value_parser = parse_time, value_name = "TIME")]
    since: Option<i64>,
    /// Only letters that failed before this time.
    #[arg(long, allow_hyphen_values = true, value_parser = parse_time, value_name = "TIME")]
    until: Option<i64>,
    /// At most this many letters, the oldest of those selected.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Also select letters that have been replayed.
    #[arg(long)]
    include_replayed: bool,
}

impl SelectionArgs {
    /// Reads the source, and prints the selected letters if `output` is given. Returns `None` if stdout was closed.
    pub(super) async fn scan(
        &self,
        source: &Source,
        progress: &Progress,
        output: Option<Output>,
        timeout: Duration,
    ) -> Result<Option<Scan>, CommandError> {
        let mut is_first = true;
        let visit = |letter: &Letter, is_replayed| {
            let print = |output| print_letter(output, source, letter, is_replayed, mem::take(&mut is_first));
            output.map(print).and_then(Result::err).map_or(ControlFlow::Continue(()), ControlFlow::Break)
        };
        let scan = match self.selection().scan(source, progress, timeout, visit).await? {
            ControlFlow::Continue(scan) => scan,
            ControlFlow::Break(error) => return error.outcome().map(|()| None),
        };
        let Source { group, topic, .. } = source;
        if scan.foreign > 0 {
            note(&format!(
                "warning: ignored {} in {topic} without valid {PREFIX}* headers",
                plural(scan.foreign, "record")
            ));
        }
        if let Some(id) = self.id.iter().find(|id| !scan.present.contains(id)) {
            return Err(CommandError::Missing(format!(
                "group {group} has no dead letter {id} in topic {topic}"
            )));
        }
        note(&summary(&scan, source));
        Ok(Some(scan))
    }

    fn selection(&self) -> Selection {
        Selection {
            id: self.id.clone(),
            except: self.except.clone(),
            key: self.key.clone(),
            error: self.error.clone(),
            origin: self.origin.clone(),
            since: self.since,
            until: self.until,
            max: self.max,
            include_replayed: self.include_replayed,
        }
    }
}

fn summary(scan: &Scan, source: &Source) -> String {
    let clusters: Vec<_> = source.logs.iter().map(|log| log.cluster.name.as_str()).collect();
    let others = if scan.has_other_groups { "; the topic also has letters of other groups" } else { "" };
    format!(
        "group {} has {} in {} on {}: {} already replayed, {} selected{others}",
        source.group,
        plural(scan.present.len() as u64, "dead letter"),
        source.topic,
        clusters.join(" and "),
        scan.replayed,
        scan.selected.len()
    )
}

fn print_letter(
    output: Output,
    source: &Source,
    letter: &Letter,
    is_replayed: bool,
    is_first: bool,
) -> Result<(), StdoutError> {
    if is_first && output == Output::Table {
        print::write(&format!("{HEADING}\n"))?;
    }
    print::line(output, || letter.text(is_replayed), || letter.json(&source.topic, is_replayed))
}

fn parse_time(text: &str) -> Result<i64, String> {
    Ok(match time::position(text)? {
        ConsumeFrom::Earliest => 0,
        ConsumeFrom::Latest => i64::MAX,
        ConsumeFrom::Timestamp(millis) => millis,
    })
}
