//! The keys that a group's row has on the command line and on the web page.

use serde_json::{Value, json};
use zms_sdk_client::TopicName;

use super::Unhandled;

impl Unhandled {
    /// Adds the figures to `row`, which is an object. An unknown figure is null.
    pub(crate) fn add_to(&self, row: &mut Value) {
        let figures = [
            ("waitingRetries", &self.retries.waiting),
            ("overdueMs", &self.retries.overdue_ms),
            ("deadLetters", &self.dead_letters),
        ];
        for (key, figure) in figures {
            row[key] = json!(figure.value());
        }
        let bounds = figures.iter().filter(|(_, figure)| figure.value().is_some() && !figure.is_exact());
        row["lowerBounds"] = bounds.map(|(key, _)| *key).collect();
        row["retryTopic"] = json!(self.retries.topic.as_ref().map(TopicName::as_str));
        row["retriesSuspended"] = self.retries.is_suspended.into();
        row["deadLetterTopics"] = self.dead_letter_topics.iter().map(TopicName::as_str).collect();
        row["countProblems"] = self.problems().into();
    }

    /// Returns the reason for each failed read, and then the warnings.
    pub(crate) fn problems(&self) -> Vec<String> {
        let figures = [&self.retries.waiting, &self.retries.overdue_ms, &self.dead_letters];
        let failures = figures.into_iter().filter_map(|figure| Some(&figure.failure()?.message));
        let mut problems: Vec<_> = failures.chain(&self.warnings).cloned().collect();
        problems.dedup();
        problems
    }

    /// Returns `false` if the group is known to have no retry topic.
    pub(crate) fn may_have_retries(&self) -> bool {
        self.retries.topic.is_some() || !self.retries.waiting.is_zero()
    }

    /// Returns `false` if the group is known to have no dead-letter topic.
    pub(crate) fn may_have_dead_letters(&self) -> bool {
        !self.dead_letter_topics.is_empty() || !self.dead_letters.is_zero()
    }
}
