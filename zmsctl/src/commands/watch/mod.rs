//! `zmsctl watch`.

use std::{io::stderr, process::Stdio, sync::Arc, time::Duration};

use clap::Args;
use serde_json::json;
use tokio::{
    process::Command,
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, timeout},
};
use zms_sdk_operator::admin::AdminError;

use crate::{
    args::WindowArgs,
    context::{Context, Output},
    error::CommandError,
    exit::Exit,
    ops::{
        backlog::lag::Bound,
        monitoring::{
            alerts::{
                alert::{AlertState, Transition},
                metric::{Measurement, MetricReader},
                rule::{Rule, Value},
                sources::Sources,
                wildcard::WildcardRule,
            },
            traffic::Sampler,
        },
    },
    output::{
        print::{self, note},
        view::View,
    },
    pattern::has_wildcard,
    signal::Interrupt,
    time::{parse_duration, ticker},
};

pub(crate) const HELP: &str = "\
Rules: METRIC(NAME) > NUMBER [for DURATION], also with >=, < and <=. Metrics:
  lag(GROUP)            messages that the group has yet to handle, on all clusters
  age(GROUP)            time since the committed offsets last changed, while there is lag: age(billing) > 5m. Counted from
                        the first sample, so --once takes those 5 minutes for a stalled group
  rate(GROUP)           messages handled per second, over the last minute
  failures(GROUP)       handler failures per second
  send_rate(TOPIC)      messages sent per second
  send_failures(TOPIC)  failed sends per second
  load(CLUSTER)         the load of a cluster in a pool, in percent, as in `pool show`; measured once a minute
Rates come from the clients' statistics if those cover all traffic, and otherwise from broker offsets, which cover any
Kafka client. The first rate from offsets takes 10 s, or --window. Failures come only from statistics, and are not known
for Java consumers and plain Kafka clients. A rule whose value is not known neither fires nor resolves. Services report
every 10 s by default; --once does not wait for those that report less often than every 25 s.
Broadcast groups have no lag or age, because each instance keeps its own offsets.
A name with the wildcards *, ? or [a-z] stands for one rule for each matching entry in the registry, including those that
are added later. For lag and age it leaves out broadcast groups.

The --exec command receives ZMS_ALERT_STATE (firing or resolved), ZMS_ALERT_RULE, ZMS_ALERT_NAME and ZMS_ALERT_VALUE.
It is killed after a minute. Its output goes to stderr, and a failure is only reported.

Examples:
  zmsctl watch --rule 'lag(billing) > 10000 for 2m' --exec 'mail -s \"$ZMS_ALERT_RULE: $ZMS_ALERT_STATE\" ops@example.org </dev/null'
  zmsctl watch --rule 'lag(billing-*) > 10000' --rule 'send_failures(*) > 0 for 1m'
  zmsctl watch --rule 'load(*) > 80'
  zmsctl watch --once --rule 'lag(billing) > 0'      # exit code 22 if it fires
";

const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// An alert rule. Repeatable.
    #[arg(long = "rule", required = true, value_name = "RULE")]
    rules: Vec<Rule>,
    /// A shell command to run when a rule fires, and again when it resolves.
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// Exit as soon as every rule has either fired or been found false.
    #[arg(long)]
    once: bool,
    /// The evaluation interval.
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "DURATION")]
    every: Duration,
    #[command(flatten)]
    window: WindowArgs,
}

impl WatchArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let mut interrupt = Interrupt::install()?;
        let sources = Arc::new(Sources::open(context, &self.rules, note).await?);
        let mut tasks = JoinSet::new();
        let ended = tokio::select! {
            () = interrupt.received() => self.interrupted(),
            ended = self.evaluate(context, &sources, &mut tasks) => ended,
        };
        // Aborting the tasks kills the commands that are still running.
        tasks.shutdown().await;
        sources.close(context.timeout()).await;
        ended.map(|()| View::Printed)
    }

    /// Runs a task for each rule and each match of a wildcard. Ends only with `--once` or an error.
    async fn evaluate(
        &self,
        context: &Context,
        sources: &Arc<Sources>,
        tasks: &mut JoinSet<Result<bool, CommandError>>,
    ) -> Result<(), CommandError> {
        let (registry, admin) = (context.registry().await?, context.admin().await?);
        let watch = |rule, permits| {
            let sampler =
                Sampler::new(Arc::clone(&registry), Arc::clone(&sources.brokers), self.window.window);
            let task = RuleTask {
                rule,
                metric_reader: MetricReader::new(Arc::clone(sources), sampler, self.once),
                permits,
                alert: AlertState::default(),
                command: self.exec.clone(),
                output: context.output(),
            };
            task.watch(self.every, self.once.then_some(context.timeout()))
        };
        let mut wildcards = Vec::new();
        for rule in self.rules.iter().cloned() {
            if !has_wildcard(&rule.name) {
                tasks.spawn(watch(rule, Arc::new(Semaphore::new(1))));
                continue;
            }
            let mut wildcard = WildcardRule::new(rule, note);
            wildcard.update(&admin, |rule, permits| tasks.spawn(watch(rule, permits))).await?;
            if !wildcard.has_matches() {
                let missing = format!("{}: nothing in the registry matches", wildcard.rule);
                if self.once {
                    return Err(CommandError::Missing(missing));
                }
                note(&format!("warning: {missing} yet"));
            }
            wildcards.push(wildcard);
        }
        let (mut tick, rules, mut firing) = (ticker(self.every), tasks.len(), 0);
        tick.reset();
        while !(self.once && tasks.is_empty()) {
            tokio::select! {
                Some(ended) = tasks.join_next() => match ended {
                    Ok(holds) => firing += usize::from(holds?),
                    Err(error) if error.is_cancelled() => {}
                    Err(error) => return Err(CommandError::Other(format!("a rule's task failed: {error}"))),
                },
                _ = tick.tick(), if !self.once => for wildcard in &mut wildcards {
                    let updated = wildcard.update(&admin, |rule, permits| tasks.spawn(watch(rule, permits))).await;
                    if let Err(error) = updated {
                        note(&format!("{}: cannot look for new matches: {error}", wildcard.rule));
                    }
                },
            }
        }
        if firing == 0 {
            return Ok(());
        }
        Err(CommandError::WithCode {
            message: format!("{firing} of {rules} rules are firing"),
            code: Exit::RuleFiring,
        })
    }

    /// A signal is the normal way to stop, except with `--once`.
    fn interrupted(&self) -> Result<(), CommandError> {
        if self.once {
            Err(CommandError::Other("interrupted before all rules were evaluated".to_owned()))
        } else {
            Ok(())
        }
    }
}

/// Evaluates one rule in its own task, so that a slow `--exec` command does not delay the others.
struct RuleTask {
    rule: Rule,
    metric_reader: MetricReader,
    /// Shared by the matches of one wildcard, to limit their requests in flight.
    permits: Arc<Semaphore>,
    alert: AlertState,
    command: Option<String>,
    output: Output,
}

impl RuleTask {
    /// Evaluates the rule periodically. With `once_timeout`, returns whether it fired, or fails if its value stays
    /// unknown for that long.
    async fn watch(mut self, every: Duration, once_timeout: Option<Duration>) -> Result<bool, CommandError> {
        let mut tick = ticker(every);
        let mut unknown_since: Option<Instant> = None;
        loop {
            tick.tick().await;
            let permit = self.permits.acquire().await;
            let measured = self.metric_reader.measure(&self.rule).await;
            drop(permit);
            let (value, source) = match measured {
                Ok(Measurement::Ready(value, source)) => (value, source),
                Ok(Measurement::Pending(until)) => {
                    tick.reset_at(until.min(Instant::now() + every));
                    continue;
                }
                Err(error) => {
                    let since = *unknown_since.get_or_insert_with(|| {
                        note(&format!("{}: value unavailable: {error}", self.rule));
                        Instant::now()
                    });
                    let is_final = matches!(error, CommandError::Admin(AdminError::Missing { .. }));
                    if once_timeout.is_some_and(|once_timeout| is_final || since.elapsed() >= once_timeout) {
                        return Err(error);
                    }
                    continue;
                }
            };
            if unknown_since.take().is_some() {
                note(&format!("{}: value available again", self.rule));
            }
            let Some(holds) = self.rule.evaluate(value) else { continue };
            let transition = self.alert.update(Instant::now(), holds, self.rule.pending_period);
            if let Some(transition) = transition {
                self.notify(transition, value, source).await?;
            }
            if once_timeout.is_some() && !self.alert.is_pending() {
                return Ok(transition == Some(Transition::Firing));
            }
        }
    }

    async fn notify(
        &self,
        transition: Transition,
        value: Value,
        source: Option<&str>,
    ) -> Result<(), CommandError> {
        let state = match transition {
            Transition::Firing => "firing",
            Transition::Resolved => "resolved",
        };
        let from = source.map_or_default(|source| format!(", source: {source}"));
        let (bound, words) = match value {
            Value::Known(_) => (None, ""),
            Value::AtLeast(_) => (Some(Bound::AtLeast), "at least "),
            Value::AtMost(_) => (Some(Bound::AtMost), "at most "),
            Value::About(_) => (Some(Bound::About), "about "),
        };
        let value = value.number();
        let rounded = (value * 1000.0).round() / 1000.0;
        let text = || format!("{state}: {} (now {words}{rounded}{from})", self.rule);
        let object = || {
            let mut object = json!({
                "state": state,
                "rule": self.rule.to_string(),
                "name": self.rule.name,
                "value": value,
                "source": source,
            });
            if bound.is_some() {
                object["bound"] = json!(bound);
            }
            object
        };
        if let Err(error) = print::line(self.output, text, object) {
            error.outcome()?;
        }
        if let Some(command) = &self.command {
            self.execute(command, state, value).await;
        }
        Ok(())
    }

    async fn execute(&self, command: &str, state: &str, value: f64) {
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).stdin(Stdio::null()).stdout(stderr()).kill_on_drop(true);
        shell.env("ZMS_ALERT_STATE", state).env("ZMS_ALERT_RULE", self.rule.to_string());
        shell.env("ZMS_ALERT_NAME", &self.rule.name).env("ZMS_ALERT_VALUE", value.to_string());
        match timeout(COMMAND_TIMEOUT, shell.status()).await {
            Ok(Ok(status)) if status.success() => {}
            Ok(Ok(status)) => note(&format!("{}: the command failed with {status}", self.rule)),
            Ok(Err(error)) => note(&format!("{}: cannot run the command: {error}", self.rule)),
            Err(_) => note(&format!("{}: the command timed out after {COMMAND_TIMEOUT:?}", self.rule)),
        }
    }
}
