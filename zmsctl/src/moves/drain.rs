//! `zmsctl cluster drain`.

use std::{future::Future, num::NonZeroU16, time::Duration};

use clap::Args;
use serde_json::{Value, json};
use tokio::time::timeout;
use zms_sdk::{
    ClusterName,
    moves::{
        ClusterDrain, DrainOptions, DrainProgress, Ending, Moves, Preflight, TopicDrain, TopicPlan,
        TopicState,
    },
};

use super::{
    options::{MoveArgs, PatienceArgs},
    plan::Plan,
    report,
    tally::Tally,
};
use crate::{
    context::Context,
    failure::Failure,
    signal::Interrupt,
    text::{counted, visible},
    view::{Output, View, table},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl cluster drain a --to b --plan            # for each topic, what speaks against it; changes nothing
  zmsctl cluster drain a --to b --concurrency 10
  zmsctl migrate status                           # meanwhile, elsewhere: what moves and what it waits for

Ctrl-C begins no more topics and sees those through that are on their way; once more, it stops at once. The same command
goes on where it stopped.
";
const RESULTS: &[&str] = &["topic", "state", "detail"];
/// How often the screen is looked after while nothing changes.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The cluster to empty.
    name: ClusterName,
    #[command(flatten)]
    how: MoveArgs,
    /// How many topics are on their way at a time.
    #[arg(long, default_value = "50", value_name = "NUMBER")]
    concurrency: NonZeroU16,
    /// Only says what speaks against it, for each topic.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    patience: PatienceArgs,
}

impl DrainArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, Failure> {
        if self.plan {
            return self.plans(&self.moves(context).await?).await;
        }
        let options = DrainOptions::new(self.how.options()).concurrency(usize::from(self.concurrency.get()));
        let drain = async { Ok(self.moves(context).await?.drain_cluster(&self.name, options)) };
        let ended = watch(drain, context.output()).await?;
        Ok(self.result(&ended))
    }

    /// For clusters that the registry knows.
    async fn moves(&self, context: &Context) -> Result<Moves, Failure> {
        for cluster in [&self.name, &self.how.to] {
            context.admin().await?.cluster(cluster).await?;
        }
        context.moves(self.patience.settings()).await
    }

    async fn plans(&self, moves: &Moves) -> Result<View, Failure> {
        let plans = moves.plan_drain(&self.name, &self.how.options()).await?;
        let plans: Vec<Plan> = plans.into_iter().map(|plan| self.plan(plan)).collect();
        let rows: Vec<Value> = plans.iter().map(Plan::row).collect();
        let stuck = plans.iter().filter(|plan| !plan.can_begin()).count();
        let failure = (stuck > 0).then(|| {
            Failure::Refused(format!("{stuck} of {} topics cannot be moved as things stand", plans.len()))
        });
        let value = Value::Array(plans.iter().map(Plan::value).collect());
        Ok(View::Report { value, text: table(super::plan::COLUMNS, &rows), failure })
    }

    fn plan(&self, TopicPlan { topic, resumes, survey }: TopicPlan) -> Plan {
        let mode = resumes.as_ref().map_or_else(|| self.how.mode(), |progress| progress.mode.clone());
        let resumes = resumes.map(|progress| progress.phase);
        let mut preflight = Preflight::default();
        preflight.survey = survey;
        Plan { topic, from: self.name.clone(), to: self.how.to.clone(), mode, resumes, preflight }
    }

    fn result(&self, ended: &DrainProgress) -> View {
        let tally = Tally::of(ended);
        let (from, to) = (&self.name, &self.how.to);
        let what = format!("{} of {} are on {to}", tally.moved, counted(tally.all, "topic"));
        let rows: Vec<_> = ended.topics.iter().map(row).collect();
        let value =
            json!({ "from": from.as_str(), "to": to.as_str(), "moved": tally.moved, "topics": ended.topics });
        let text = table(RESULTS, &rows) + &what + "\n";
        let failure = (tally.moved < tally.all).then_some(Failure::Found { what, code: 32 });
        View::Report { value, text, failure }
    }
}

/// Sees all moves through to their end, or to the operator's Ctrl-C.
async fn watch(
    drain: impl Future<Output = Result<ClusterDrain, Failure>>,
    output: Output,
) -> Result<DrainProgress, Failure> {
    let mut interrupt = Interrupt::watch()?;
    let mut drain = interrupt.before(drain).await.unwrap_or_else(|| Err(not_begun()))?;
    let mut screen = super::tally::Screen::new(output);
    // None until the topics are listed.
    let mut progress = None;
    let mut is_stopping = false;
    loop {
        tokio::select! {
            // What was begun counts before the wish to stop.
            biased;
            changed = timeout(LOOK, drain.changed()) => match changed {
                Ok(Some(changed)) => progress = Some(changed),
                Ok(None) => return Ok(drain.end().await?),
                Err(_nothing_new) => {}
            },
            () = interrupt.received() => {
                if is_stopping {
                    return progress.ok_or_else(not_begun);
                }
                is_stopping = true;
                drain.begin_no_more();
                screen.say("no more topics are begun; those on their way are seen through. Ctrl-C again stops at once");
            }
        }
        if let Some(progress) = &progress {
            screen.show(progress);
        }
    }
}

fn not_begun() -> Failure {
    Failure::Found { what: "stopped before anything was done; nothing has changed".to_owned(), code: 32 }
}

fn row(topic: &TopicDrain) -> Value {
    let (state, detail) = match &topic.state {
        TopicState::Waiting => ("not begun", String::new()),
        TopicState::Moving(progress) => {
            ("stopped", format!("in phase {}; zmsctl migrate resume {}", progress.phase, topic.topic))
        }
        TopicState::Ended(report) => match report.ending {
            Ending::Moved(_) => ("moved", format!("{report}")),
            _ => ("stayed", report::summary(report)),
        },
        TopicState::Failed(error) => ("failed", visible(&error.to_string())),
    };
    json!({ "topic": topic.topic.as_str(), "state": state, "detail": detail })
}
