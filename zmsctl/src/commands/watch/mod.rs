//! `zmsctl watch`.

mod alert;
mod metric;
mod rule;

use std::{io::stderr, process::Stdio, sync::Arc, time::Duration};

use clap::Args;
use serde_json::json;
use tokio::{
    process::Command,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use zms_sdk::{
    GroupName, TopicName,
    admin::{Admin, AdminError},
};

use self::{
    alert::{Alarm, Change},
    metric::{Gauge, Measurement, Sources},
    rule::{Metric, Rule},
};
use crate::{
    commands::group::lag::no_position,
    context::Context,
    error::CommandError,
    metrics::{Brokers, Feed, Kind, Sampler, WindowArgs},
    output::{
        print::{self, note},
        text::duration,
        view::{Output, View},
    },
    signal::Interrupt,
};

pub(crate) const HELP: &str = "\
Rules: METRIC(NAME) > NUMBER [for DURATION], also with >=, < and <=. Metrics:
  lag(GROUP)            messages that it has not handled
  age(GROUP)            time since its position moved, while there is something to handle: age(billing) > 5m.
                        It is counted from the first look: for a group that stands still --once takes those 5 minutes
  rate(GROUP)           messages handled per second, over the last minute
  failures(GROUP)       failures of its handlers per second
  send_rate(TOPIC)      messages sent per second
  send_failures(TOPIC)  failed sends per second
Rates come from the clients' statistics if those cover all traffic, and otherwise from broker offsets, which cover any
Kafka client. The first rate from offsets takes 10 s, or --window. Failures come only from statistics, and are not known
for Java consumers and plain Kafka clients. A rule whose value is not known neither fires nor resolves. Services report
every 10 s unless they are set otherwise; --once does not wait for those that report less often than every 25 s.
Lag and age are not known of broadcast groups, whose instances keep positions of their own.

The command gets ZMS_ALERT_STATE (firing or resolved), ZMS_ALERT_RULE, ZMS_ALERT_NAME and ZMS_ALERT_VALUE, has a minute,
and what it prints goes to stderr. What it answers is said and changes nothing.

Examples:
  zmsctl watch --rule 'lag(billing) > 10000 for 2m' --exec 'mail -s \"$ZMS_ALERT_RULE: $ZMS_ALERT_STATE\" ops@example.org </dev/null'
  zmsctl watch --once --rule 'lag(billing) > 0'      # exit code 22 when it holds
";

/// The exit code when a rule holds.
const HOLDS: u8 = 22;
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// When to speak up; any number of them.
    #[arg(long = "rule", required = true, value_name = "RULE")]
    rules: Vec<Rule>,
    /// Run by sh when a rule has held for its time, and again when it does not hold any more.
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// Ends as soon as it is known of each rule whether it holds, for its time if it has one.
    #[arg(long)]
    once: bool,
    /// Time between two looks.
    #[arg(long, default_value = "10s", value_parser = duration, value_name = "DURATION")]
    every: Duration,
    #[command(flatten)]
    window: WindowArgs,
}

impl WatchArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let mut interrupt = Interrupt::watch()?;
        let sources = Arc::new(self.sources(context).await?);
        let mut guards = JoinSet::new();
        for rule in &self.rules {
            let sampler = Sampler::new(context.registry().await?, Arc::clone(&sources.brokers), self.window);
            let guard = Guard {
                rule: rule.clone(),
                gauge: Gauge::new(Arc::clone(&sources), sampler, self.once),
                alarm: Alarm::default(),
                command: self.exec.clone(),
                output: context.output(),
            };
            let patience = self.once.then_some(context.wait());
            guards.spawn(guard.watch(self.every, patience));
        }
        let held = tokio::select! {
            () = interrupt.received() => self.interrupted(),
            held = all(&mut guards) => held,
        };
        // Commands that still run end with their tasks.
        guards.shutdown().await;
        if let Some(feed) = Arc::into_inner(sources).and_then(|sources| sources.feed) {
            feed.close(context.wait()).await;
        }
        match held? {
            0 => Ok(View::Printed),
            held => Err(CommandError::Found {
                what: format!("{held} of {} rules hold", self.rules.len()),
                code: HOLDS,
            }),
        }
    }

    /// The usual end, unless an answer was waited for.
    fn interrupted(&self) -> Result<usize, CommandError> {
        if self.once { Err(CommandError::Other("interrupted before it was known".to_owned())) } else { Ok(0) }
    }

    async fn sources(&self, context: &Context) -> Result<Sources, CommandError> {
        let admin = context.admin().await?;
        self.check_groups(&admin).await?;
        let needed = self.rules.iter().filter_map(|rule| match rule.metric {
            Metric::Lag | Metric::Age => None,
            Metric::Rate(kind) | Metric::Failures(kind) => Some((rule, kind)),
        });
        let needed: Vec<_> = needed.collect();
        let feed = if needed.is_empty() { None } else { Some(Feed::open(context, &admin).await?) };
        if let Some(feed) = &feed {
            for (rule, kind) in needed {
                if is_unregistered(&admin, kind, &rule.of).await {
                    let missing = format!("{rule}: {} is not in the registry", rule.of);
                    if !feed.has(kind) {
                        return Err(CommandError::Missing(missing));
                    }
                    note(&format!("warning: {missing}; without reports its value is 0"));
                } else if matches!(rule.metric, Metric::Failures(_)) && !feed.has(kind) {
                    let reason = "needs the clients' statistics, for which the registry has no topic";
                    return Err(CommandError::Missing(format!("{rule}: {reason}")));
                }
            }
            feed.caught_up(context.wait()).await;
        }
        Ok(Sources { brokers: Arc::new(Brokers::new(admin, context.wait())), feed })
    }

    /// A rule that can never hold is refused. What cannot be read now may be read later.
    async fn check_groups(&self, admin: &Admin) -> Result<(), CommandError> {
        for rule in self.rules.iter().filter(|rule| matches!(rule.metric, Metric::Lag | Metric::Age)) {
            let Ok(name) = GroupName::new(&rule.of) else { continue };
            if admin.group(&name).await.is_ok_and(|group| group.broadcast) {
                let instead = format!("watch failures({name}) or rate({name}) instead");
                return Err(CommandError::Refused(format!("{rule}: {}; {instead}", no_position(&name))));
            }
        }
        Ok(())
    }
}

async fn is_unregistered(admin: &Admin, kind: Kind, name: &str) -> bool {
    let error = match (kind, TopicName::new(name), GroupName::new(name)) {
        (Kind::Topic, Ok(topic), _) => admin.topic(&topic).await.err(),
        (Kind::Group, _, Ok(group)) => admin.group(&group).await.err(),
        _ => None,
    };
    matches!(error, Some(AdminError::Missing { .. }))
}

/// How many rules hold, once each has ended.
async fn all(guards: &mut JoinSet<Result<bool, CommandError>>) -> Result<usize, CommandError> {
    let mut held = 0;
    while let Some(ended) = guards.join_next().await {
        let holds =
            ended.map_err(|error| CommandError::Other(format!("a rule's task broke off: {error}")))??;
        held += usize::from(holds);
    }
    Ok(held)
}

/// Watches one rule, so that a command that takes its time holds up no other.
struct Guard {
    rule: Rule,
    gauge: Gauge,
    alarm: Alarm,
    command: Option<String>,
    output: Output,
}

impl Guard {
    /// With `patience`, ends when it is known whether the rule holds, or when that cannot be told for so long.
    async fn watch(mut self, every: Duration, patience: Option<Duration>) -> Result<bool, CommandError> {
        let mut look = interval(every);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut unknown_since: Option<Instant> = None;
        loop {
            look.tick().await;
            let (value, source) = match self.gauge.measure(&self.rule).await {
                Ok(Measurement::Ready(value, source)) => (value, source),
                Ok(Measurement::Pending(until)) => {
                    look.reset_at(until.min(Instant::now() + every));
                    continue;
                }
                Err(error) => {
                    let since = *unknown_since.get_or_insert_with(|| {
                        note(&format!("{}: not known now: {error}", self.rule));
                        Instant::now()
                    });
                    let is_final = matches!(error, CommandError::Admin(AdminError::Missing { .. }));
                    if patience.is_some_and(|patience| is_final || since.elapsed() >= patience) {
                        return Err(error);
                    }
                    continue;
                }
            };
            if unknown_since.take().is_some() {
                note(&format!("{}: known again", self.rule));
            }
            let Some(holds) = self.rule.judge(value) else { continue };
            let change = self.alarm.see(Instant::now(), holds, self.rule.lasting);
            if let Some(change) = change {
                self.tell(change, value.number(), source).await?;
            }
            if patience.is_some() && !self.alarm.is_pending() {
                return Ok(change == Some(Change::Firing));
            }
        }
    }

    async fn tell(&self, change: Change, value: f64, source: Option<&str>) -> Result<(), CommandError> {
        let state = match change {
            Change::Firing => "firing",
            Change::Resolved => "resolved",
        };
        let from = source.map(|source| format!(", source: {source}")).unwrap_or_default();
        let rounded = (value * 1000.0).round() / 1000.0;
        let text = || format!("{state}: {} (now {rounded}{from})", self.rule);
        let object = || json!({ "state": state, "rule": self.rule.to_string(), "name": self.rule.of, "value": value, "source": source });
        if let Err(gone) = print::line(self.output, text, object) {
            gone.outcome()?;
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
        shell.env("ZMS_ALERT_NAME", &self.rule.of).env("ZMS_ALERT_VALUE", value.to_string());
        match timeout(COMMAND_LIMIT, shell.status()).await {
            Ok(Ok(status)) if status.success() => {}
            Ok(Ok(status)) => note(&format!("{}: the command ended with {status}", self.rule)),
            Ok(Err(error)) => note(&format!("{}: the command cannot be run: {error}", self.rule)),
            Err(_) => note(&format!("{}: the command did not end within {COMMAND_LIMIT:?}", self.rule)),
        }
    }
}
