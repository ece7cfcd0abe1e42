//! Reports the signs that the registry was restored from a backup.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use zms_core::migration::restore::{Doubt, locate};

use super::{
    Request,
    finding::{Finding, Severity},
    snapshot::RegistrySnapshot,
    subject::Subject,
};
use crate::{
    context::Context,
    ops::{
        CONCURRENCY,
        inventory::Inventory,
        problem::Problem,
        repair::{REPAIR, Survey, Surveyor},
    },
};

#[derive(Default)]
pub(super) struct Restore {
    findings: Vec<Finding>,
    /// The topics whose entries are out of date, and their groups, as the subjects of findings.
    outdated: BTreeSet<Subject>,
    /// A warning for each topic whose evidence could not be read.
    unchecked: Vec<Finding>,
}

pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot, args: &Request) -> Restore {
    let read = async {
        let inventory = Inventory::new(context).await?;
        let surveyor = Surveyor::new(&inventory, args.topic.as_ref()).await?;
        let is_all = args.cluster.is_none() && args.topic.is_none();
        let topics = surveyor
            .topics()
            .into_iter()
            .filter(|topic| is_all || snapshot.scope.topics.contains(topic.as_str()));
        let surveys = stream::iter(topics).map(async |topic| {
            let survey = Box::pin(surveyor.survey_if_doubtful(&topic)).await;
            survey.map_err(|problem| unchecked(Subject::new("topic", &topic), &problem))
        });
        let mut surveys = surveys.buffered(CONCURRENCY);
        let mut restore = Restore::default();
        while let Some(survey) = surveys.next().await {
            match survey {
                Ok(survey) => restore.add(&survey),
                Err(warning) => restore.unchecked.push(warning),
            }
        }
        Ok::<_, Problem>(restore)
    };
    read.await.unwrap_or_else(|problem| Restore {
        findings: vec![unchecked(Subject::registry(), &problem)],
        ..Restore::default()
    })
}

fn unchecked(subject: Subject, problem: &Problem) -> Finding {
    Finding::warning(subject, format!("was not checked for signs of a restore: {problem}"))
        .means("clients may be using other routes than the registry's")
        .action("fix the cause and run this again")
}

impl Restore {
    fn add(&mut self, survey: &Survey) {
        let subject = Subject::new("topic", &survey.topic);
        let Some(sign) = survey.sign_of_restore() else { return };
        let action = match locate(&survey.evidence) {
            Err(Doubt::UnknownCluster(cluster)) => {
                format!("add cluster {cluster} with `zmsctl cluster add`, and run `{REPAIR}`")
            }
            _ => format!("`{REPAIR}`"),
        };
        self.findings.push(
            Finding::error(&subject, sign)
                .means(
                    "the registry was probably restored from a backup; changes do not reach running clients, and new \
                     ones may use the wrong cluster",
                )
                .action(format!("{action}; until then, neither create nor reopen the topic, and restart no client")),
        );
        self.outdated.insert(subject);
        self.outdated.extend(survey.evidence.groups.keys().map(|group| Subject::new("group", &group)));
    }

    /// Adds these findings, and removes those that take an outdated entry for true. Their remedies would split
    /// the topic.
    pub(super) fn apply_to(mut self, findings: &mut Vec<Finding>) {
        findings.retain(|finding| !self.outdated.contains(&finding.subject));
        // The usual cause is a node that cannot be parsed, which another check has reported as an error.
        let has_error = |subject: &Subject| {
            findings.iter().any(|it| it.subject == *subject && it.severity == Severity::Error)
        };
        self.unchecked.retain(|warning| !has_error(&warning.subject));
        findings.extend(self.findings.into_iter().chain(self.unchecked));
    }
}
