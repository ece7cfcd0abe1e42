//! The verdict and report of a run.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    error::CommandError,
    exit::Exit,
    ops::monitoring::probes::{Probes, tracker::Summary},
    output::view::{View, fields},
    text::{plural, sanitize},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Clean,
    Loss,
    Duplicates,
    Reordering,
    Several,
    Unfinished,
    NotAcknowledged,
}

impl Verdict {
    /// Returns the verdict for a run that was to send `wanted` messages.
    fn of(summary: &Summary, wanted: u64) -> Self {
        let kinds = [
            (summary.lost > 0, Self::Loss),
            (duplicates(summary) > 0, Self::Duplicates),
            (summary.report.reordered.count > 0, Self::Reordering),
        ];
        let mut broken = kinds.into_iter().filter(|(is_broken, _)| *is_broken).map(|(_, verdict)| verdict);
        match (broken.next(), broken.next()) {
            (Some(_), Some(_)) => Self::Several,
            (Some(one), None) => one,
            _ if summary.unfinished > 0 || summary.sent < wanted => Self::Unfinished,
            _ if summary.not_sent + summary.unknown > 0 => Self::NotAcknowledged,
            _ => Self::Clean,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Clean => "clean",
            Self::Loss => "loss",
            Self::Duplicates => "duplicates",
            Self::Reordering => "reordering",
            Self::Several => "several",
            Self::Unfinished => "unfinished",
            Self::NotAcknowledged => "not acknowledged",
        }
    }

    fn failure(self, summary: &Summary, wanted: u64) -> Option<CommandError> {
        let found = |message: String, code| Some(CommandError::WithCode { message, code });
        let messages = |number, what: &str| format!("{} {what}", plural(number, "message"));
        match self {
            Self::Clean => None,
            Self::Loss => found(messages(summary.lost, "lost"), Exit::Lost),
            Self::Duplicates => found(messages(duplicates(summary), "handled twice"), Exit::Duplicated),
            Self::Reordering => {
                found(messages(summary.report.reordered.count, "handled out of order"), Exit::Reordered)
            }
            Self::Several => {
                let (duplicates, reordered) = (duplicates(summary), summary.report.reordered.count);
                let lost = messages(summary.lost, "lost");
                found(
                    format!("{lost}, {duplicates} handled twice, {reordered} out of order"),
                    Exit::SeveralFaults,
                )
            }
            Self::Unfinished if summary.sent < wanted => {
                let (sent, unfinished) = (summary.sent, summary.unfinished);
                found(
                    format!(
                        "interrupted; {sent} of {} sent, {unfinished} of them not handled",
                        plural(wanted, "message")
                    ),
                    Exit::NotConsumed,
                )
            }
            Self::Unfinished => found(messages(summary.unfinished, "not handled in time"), Exit::NotConsumed),
            Self::NotAcknowledged => {
                let reason = summary.first_failure.as_deref().unwrap_or("no reason given");
                let failed = plural(summary.not_sent + summary.unknown, "message");
                Some(CommandError::NotAcknowledged(format!(
                    "{failed} not acknowledged; first error: {reason}"
                )))
            }
        }
    }
}

fn duplicates(summary: &Summary) -> u64 {
    summary.report.redelivered.count + summary.report.copied.count
}

pub(super) fn view(probes: &Probes, summary: &Summary, elapsed: Duration) -> View {
    let verdict = Verdict::of(summary, probes.count);
    let value = json!({
        "verdict": verdict.name(),
        "topic": probes.topic.as_str(),
        "group": probes.group.as_str(),
        "clusters": summary.clusters,
        "sent": summary.sent,
        "acknowledged": summary.report.acknowledged,
        "notSent": summary.not_sent,
        "unknown": summary.unknown,
        "handled": summary.report.handled,
        "lost": summary.lost,
        "handledAgain": summary.report.redelivered.count,
        "storedTwice": summary.report.copied.count,
        "reordered": summary.report.reordered.count,
        "unfinished": summary.unfinished,
        "foreign": summary.foreign,
        "milliseconds": u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        "examples": summary.examples,
    });
    View::Report { text: text(&value, summary), failure: verdict.failure(summary, probes.count), value }
}

fn text(value: &Value, summary: &Summary) -> String {
    let mut shown = value.clone();
    if let Some(shown) = shown.as_object_mut() {
        shown.remove("examples");
    }
    let examples = summary.examples.iter().map(|example| sanitize(example) + "\n");
    examples.fold(fields(&shown), |text, example| text + &example)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn code(change: impl FnOnce(&mut Summary)) -> Option<u8> {
        let mut summary = Summary { sent: 1, ..Summary::default() };
        change(&mut summary);
        Verdict::of(&summary, 1).failure(&summary, 1).map(|failure| failure.code().into())
    }

    #[test]
    fn each_verdict_has_its_exit_code() {
        assert_eq!(code(|_| ()), None);
        assert_eq!(code(|summary| summary.foreign = 7), None);
        assert_eq!(code(|summary| summary.lost = 1), Some(10));
        assert_eq!(code(|summary| summary.report.redelivered.count = 1), Some(11));
        assert_eq!(code(|summary| summary.report.copied.count = 1), Some(11));
        assert_eq!(code(|summary| summary.report.reordered.count = 1), Some(12));
        assert_eq!(code(|summary| (summary.lost, summary.report.reordered.count) = (1, 1)), Some(13));
        assert_eq!(code(|summary| summary.unfinished = 1), Some(14));
        assert_eq!(code(|summary| (summary.unfinished, summary.lost) = (1, 1)), Some(10));
        assert_eq!(code(|summary| summary.sent = 0), Some(14), "interrupted");
        assert_eq!(code(|summary| (summary.sent, summary.lost) = (0, 1)), Some(10));
        assert_eq!(code(|summary| summary.not_sent = 1), Some(9));
    }
}
