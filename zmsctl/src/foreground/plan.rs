//! The output of `--plan`: the verdict on a migration, its groups and its preflight checks.

use std::fmt::Display;

use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{Blocker, Check, Mode, Phase, Preflight, TopicPlan};

use crate::{
    error::CommandError,
    ops::migration::{
        checklist::Checklist,
        messages::{describe_phase, phases, remedy},
        request::Request,
    },
    output::view::View,
    text::{details::is_verbose, sanitize},
};

/// The plan for a new migration, or for resuming one.
pub(crate) struct Plan {
    pub(crate) topic: TopicName,
    pub(crate) from: ClusterName,
    pub(crate) to: ClusterName,
    pub(crate) mode: Mode,
    /// The phase in which it would be resumed.
    pub(crate) resumes: Option<Phase>,
    pub(crate) preflight: Preflight,
}

impl Plan {
    /// Converts the library's dry run of a topic that is on `cluster`.
    pub(crate) fn of(
        (plan, preflight): (TopicPlan, Preflight),
        cluster: &ClusterName,
        request: &Request,
    ) -> Self {
        let (from, mode, resumes) = match plan.resumes {
            Some(progress) => (progress.from, progress.mode, Some(progress.phase)),
            None => (None, request.mode.clone(), None),
        };
        let from = from.unwrap_or_else(|| cluster.clone());
        Self { topic: plan.topic, from, to: request.to.clone(), mode, resumes, preflight }
    }

    /// Returns the topics of `plans` that cannot start.
    pub(crate) fn blocked(plans: &[Self]) -> impl Iterator<Item = &TopicName> {
        plans.iter().filter(|plan| !plan.can_begin()).map(|plan| &plan.topic)
    }

    pub(crate) fn can_begin(&self) -> bool {
        self.preflight.can_begin()
    }

    /// Adds a check that keeps the migration from starting.
    pub(crate) fn refuse(&mut self, check: Check) {
        self.preflight.survey.refusals.push(Blocker::Check(Box::new(check.clone())));
        self.preflight.checks.push(check);
    }

    /// The short form, for a cluster drain.
    pub(crate) fn brief(&self) -> String {
        match &self.resumes {
            Some(phase) => format!("{}: would be resumed in phase {phase}.", self.topic),
            None => self.checklist().brief(&self.topic),
        }
    }

    pub(crate) fn view(&self) -> View {
        let reason = format!("{} cannot be migrated to {}; see the blocking checks", self.topic, self.to);
        let failure = (!self.can_begin()).then_some(CommandError::Refused(reason));
        View::Report { value: self.value(), text: self.text(), failure }
    }

    pub(crate) fn value(&self) -> Value {
        let refusal = |refusal: &Blocker| json!({ "reason": refusal.to_string(), "remedy": remedy(&self.topic, refusal) });
        let step = |(phase, what)| json!({ "phase": phase, "what": what });
        json!({
            "topic": self.topic.as_str(),
            "from": self.from.as_str(),
            "to": self.to.as_str(),
            "mode": self.mode.to_string(),
            "fence": self.preflight.fence.map(|kind| kind.to_string()),
            "canBegin": self.can_begin(),
            "resumes": self.resumes.as_ref().map(ToString::to_string),
            "steps": self.steps().map(step).collect::<Vec<_>>(),
            "refusals": self.preflight.survey.refusals.iter().map(refusal).collect::<Vec<_>>(),
            "warnings": texts(&self.preflight.survey.warnings),
            "groups": self.preflight.groups,
            "checks": self.checklist().value(),
        })
    }

    pub(crate) fn checklist(&self) -> Checklist {
        Checklist::new(&self.topic, &self.preflight)
    }

    fn steps(&self) -> impl Iterator<Item = (String, String)> {
        let (from, to) = (self.from.as_str(), self.to.as_str());
        phases(&self.mode)
            .iter()
            .skip_while(|phase| self.resumes.as_ref().is_some_and(|resumes| resumes != *phase))
            .map(move |phase| (phase.to_string(), describe_phase(&self.mode, phase, from, to)))
    }

    pub(crate) fn text(&self) -> String {
        let Self { topic, from, to, mode, .. } = self;
        if from == to && self.resumes.is_none() && self.can_begin() && !mode.is_grow() {
            return format!("{topic} is already on {to}, and would only be verified again.\n");
        }
        let mut lines = vec![format!("{topic}  {from} -> {to}  {mode}; nothing was changed")];
        if is_verbose() || self.resumes.is_some() {
            lines.extend(
                self.steps().enumerate().map(|(at, (phase, what))| format!("  {}. {phase:8} {what}", at + 1)),
            );
        }
        lines.push(match &self.resumes {
            Some(Phase::Idle) => "This migration has ended, and would be verified again.".to_owned(),
            Some(phase) => {
                format!("This migration has already started, and would be resumed in phase {phase}.")
            }
            None => self.checklist().text_for("the migration", &self.preflight.groups),
        });
        lines.push(String::new());
        lines.join("\n")
    }
}

fn texts(of: &[impl Display]) -> Vec<String> {
    of.iter().map(|text| sanitize(&text.to_string())).collect()
}
