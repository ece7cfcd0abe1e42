//! `zmsctl cluster drain --plan`, organised by the decisions that the operator has to make.

use serde_json::{Value, json};
use zms_core::{command::quoted, zmsctl};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{Check, MigrationPlan, Preflight, Remedy, Risk, TopicPlan};

use super::{Choices, Drain, describe_loads, report::unregistered};
use crate::{
    command_line,
    context::Output,
    error::CommandError,
    foreground::plan::Plan,
    ops::{
        migration::{
            checklist::limits,
            digest::{Digest, Finding, group_lines},
            remedy::override_flag,
        },
        placement::spread::Spread,
    },
    output::{print::note, view::View},
    text::{
        details::is_verbose,
        fold::{LINE_OF_NAMES, by_key, names_within},
        plural,
    },
    wrap,
};

/// Long enough for the restart of a producer that sends all the time.
const AWAIT_PRODUCERS: &str = "--await-producers=2m";

impl Drain<'_> {
    pub(super) async fn plan(&self) -> Result<View, CommandError> {
        let (plans, loads) = self.check().await?;
        let left = self.leftovers().await?;
        if self.context.output() == Output::Json && !left.lines.is_empty() {
            // Stdout is an array with one element for each registered topic.
            note(&json!({ "unregistered": left.inventory.as_ref().map(unregistered) }).to_string());
        }
        let blocked = Plan::blocked(&plans).count();
        let failure = (blocked > 0).then(|| {
            let all = plural(plans.len(), "topic");
            CommandError::Refused(format!("{blocked} of {all} cannot be migrated; see the blocking checks"))
        });
        let value = Value::Array(plans.iter().map(Plan::value).collect());
        if self.context.output() == Output::Json {
            return Ok(View::Report { value, text: String::new(), failure });
        }
        let mut digest = Digest::new(plans.iter().map(|plan| (&plan.topic, &plan.preflight)));
        let next = self.next_command(&digest).await?;
        advise_copy_by_topic(&mut digest);
        let mut lines = vec![format!(
            "{} -> {}: {} of {} can migrate; nothing was changed",
            self.from,
            self.destination(),
            plans.len() - blocked,
            plural(plans.len(), "registered topic")
        )];
        lines.extend(self.routes(&plans));
        lines.extend(loads.map(|loads| loads.trim_end().to_owned()));
        if is_verbose() {
            lines.extend(plans.iter().map(Plan::brief));
        }
        // The blocks have described the outage already.
        let is_silent = blocked > 0 && left.inventory.is_some_and(|it| !it.responded) && !is_verbose();
        let silent = || vec![format!("  unknown until {} responds", self.from)];
        let not_migrated = if is_silent { silent() } else { left.lines };
        for (title, section) in [
            ("To decide", digest.decisions()),
            ("Groups", self.groups(&digest)),
            ("Warnings", digest.warnings()),
            ("Not migrated", not_migrated),
        ] {
            if !section.is_empty() {
                lines.push(format!("\n{title}:"));
                lines.extend(section);
            }
        }
        let checks: Vec<_> = plans.iter().flat_map(|plan| plan.preflight.checks.iter().cloned()).collect();
        lines.push(String::new());
        lines.extend(limits(&checks));
        Ok(View::Report { value, text: format!("{}\n{next}\n", lines.join("\n")), failure })
    }

    /// Checks every topic. For a pool, it also returns the loads before and after the drain.
    async fn check(&self) -> Result<(Vec<Plan>, Option<String>), CommandError> {
        let migrator = &self.migrator().await?;
        let to = self.choices.to.as_ref().unwrap_or(self.from);
        let options = self.choices.options(self.context).await?(to);
        let Some(Spread { targets, unplaced, loads }) = self.spread(migrator).await? else {
            let plans = migrator.preflight_drain(self.from, &options).await?.into_iter();
            return Ok((plans.map(|(plan, preflight)| self.topic_plan(plan, preflight, to)).collect(), None));
        };
        let plans = migrator.preflight_each(targets.clone(), &options).await?.into_iter();
        let plans = plans.map(|(plan, preflight)| (&targets[&plan.topic], plan, preflight));
        let plans = plans.map(|(to, plan, preflight)| self.topic_plan(plan, preflight, to));
        let staying = unplaced.into_iter().map(|(topic, reason)| self.refusal(topic, reason));
        Ok((plans.chain(staying).collect(), Some(describe_loads(&loads))))
    }

    fn topic_plan(
        &self,
        TopicPlan { topic, resumes, .. }: TopicPlan,
        preflight: Preflight,
        to: &ClusterName,
    ) -> Plan {
        let mode = resumes.as_ref().map(|progress| &progress.mode).or(preflight.mode.as_ref());
        let mode = mode.cloned().unwrap_or_else(|| self.choices.flags.mode());
        let resumes = resumes.map(|progress| progress.phase);
        Plan { topic, from: self.from.clone(), to: to.clone(), mode, resumes, preflight }
    }

    /// The plan of a topic that stays where it is.
    fn refusal(&self, topic: TopicName, reason: Check) -> Plan {
        let plan = TopicPlan { topic, resumes: None, survey: MigrationPlan::default() };
        let mut plan = self.topic_plan(plan, Preflight::default(), self.from);
        plan.refuse(reason);
        plan
    }

    /// Names the migrations that would be resumed, and the topics that each cluster of a pool would get.
    fn routes(&self, plans: &[Plan]) -> Vec<String> {
        let label = |plan: &&Plan| match &plan.resumes {
            Some(phase) => Some(format!("would be resumed in phase {phase}")),
            None => (self.choices.to.is_none() && plan.can_begin()).then(|| format!("to {}", plan.to)),
        };
        let describe = |alike: Vec<&Plan>| {
            let topics = names_within(alike.iter().map(|plan| plan.topic.as_str()), LINE_OF_NAMES);
            Some(wrap::hanging("  ", &format!("{}: {topics}", label(&alike[0])?)))
        };
        by_key(plans, label).into_iter().filter_map(describe).collect()
    }

    fn groups(&self, digest: &Digest) -> Vec<String> {
        let mut lines = group_lines(digest.groups());
        if digest.groups().iter().any(|group| group.client == "plain" && group.running == Some(false)) {
            let dismiss =
                zmsctl!("migrate dismiss --cluster {} --state stopped --plan", self.from).to_string();
            lines.push(wrap::hanging("  ", &format!("To give up the dead ones: {dismiss}")));
        }
        lines
    }

    /// Adds the flags that resolve the blocks without a loss. It proposes to run the drain only if its checks
    /// have passed with those flags.
    async fn next_command(&self, digest: &Digest) -> Result<String, CommandError> {
        let resolved: Vec<_> = digest.blocks().map(flags_for).collect();
        let mut flags = resolved.iter().flatten().flatten().cloned().collect::<Vec<_>>();
        flags.sort();
        flags.dedup();
        let added: Vec<_> = flags.iter().map(|flag| format!(" {}", shown(flag))).collect();
        let command = command_line::without_plan(&added.concat());
        let plan = command_line::without_plan(&(added.concat() + " --plan"));
        if resolved.contains(&None) {
            return Ok(format!("Next, after you have resolved each block: {plan}"));
        }
        // Accepting the restarts changes no check.
        if digest.blocks().any(|block| block.check.risk != Some(Risk::ConsumerRestarts)) {
            let words = [self.words.clone(), flags].concat();
            let changed = Drain { choices: Choices::parse(&words)?, words, ..*self };
            if Plan::blocked(&changed.check().await?.0).next().is_some() {
                return Ok(format!("Next: {plan}"));
            }
        }
        Ok(format!("Next: {command}"))
    }
}

/// A drain usually needs the history of few topics, and `--copy-history` excludes `--await-producers`.
pub(super) fn advise_copy_by_topic(digest: &mut Digest) {
    for remedy in digest.findings.iter_mut().filter_map(|finding| finding.check.remedy.as_mut()) {
        if let Remedy::CopyHistory { is_optional } = *remedy {
            let condition = if is_optional { " if the history is still needed" } else { "" };
            *remedy = format!("add --copy-history-of TOPIC{condition}").into();
        }
    }
}

/// Returns `None` for a block that needs a repair, or that only a loss overrides.
fn flags_for(Finding { check, topics }: &Finding) -> Option<Vec<String>> {
    if check.risk == Some(Risk::ConsumerRestarts) {
        return Some(vec![override_flag(Risk::ConsumerRestarts)?.to_owned()]);
    }
    match check.remedy.as_ref()? {
        Remedy::CopyHistory { .. } => {
            Some(topics.iter().map(|topic| format!("--copy-history-of={topic}")).collect())
        }
        Remedy::StopProducers { can_await: true, .. } => Some(vec![AWAIT_PRODUCERS.to_owned()]),
        _ => None,
    }
}

fn shown(flag: &str) -> String {
    flag.split_once('=')
        .filter(|(_, value)| !value.starts_with('-'))
        .map_or_else(|| flag.to_owned(), |(name, value)| format!("{name} {}", quoted(value)))
}
