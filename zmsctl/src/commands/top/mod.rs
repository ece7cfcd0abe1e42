//! `zmsctl top`.

mod layout;
mod screen;
mod table;

use std::{
    collections::BTreeMap,
    io::{IsTerminal, stdout},
    sync::Arc,
    time::Duration,
};

use clap::Args;
use ratatui::crossterm::event;
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::sleep_until,
};

use self::{
    screen::{KeyAction, Screen},
    table::{GROUP_COLUMNS, Sort, TOPIC_COLUMNS, Tables},
};
use crate::{
    args::WindowArgs,
    context::{Context, Output},
    error::CommandError,
    ops::{
        backlog::offset_reader::OffsetReader,
        monitoring::traffic::{Sampler, StatsReader, collector::Snapshot, rows::Rows},
    },
    output::{
        print::{self, note},
        view::{View, list},
    },
    signal::Interrupt,
    text::sanitize,
    time::{parse_duration, ticker},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl top
  zmsctl top --sort lag billing
  zmsctl top --once --output json

Columns: connected instances; messages sent or handled per second, and the source of that rate; failures per second;
latency in milliseconds of the slowest reporting instance; lag in messages, which broadcast groups do not have. An unknown
value is -, or null in JSON. A narrow terminal shows fewer columns.

The source is `clients` if their statistics cover all traffic. Otherwise it is `offsets`: a topic's log end offsets or a
group's committed offsets, which cover any Kafka client. The first such rate takes 10 s, or --window, also with --once.

Failures and latency come only from statistics, which services send every 10 s by default; --once does not wait for those
that report less often than every 25 s. They need these topics, which have to exist when top starts:
  zmsctl topic create statistic_topic_producerinfo --cluster a --partitions 3 --register
  zmsctl topic create statistic_topic_consumerinfo --cluster a --partitions 3 --register
";

/// Further samples that a single run may take. The second replaces an interval with an offset reset or a cutover.
const RESAMPLES: usize = 2;

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Show only the topics and groups whose names contain this text.
    #[arg(default_value = "", hide_default_value = true)]
    filter: String,
    /// The sort order.
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,
    /// Print the tables once, which is the default if stdout is not a terminal. Without this flag, JSON output has one
    /// line per --every.
    #[arg(long)]
    once: bool,
    /// The interval between reads of the registry and of broker offsets.
    #[arg(long, default_value = "5s", value_parser = parse_duration, value_name = "DURATION")]
    every: Duration,
    #[command(flatten)]
    window: WindowArgs,
}

impl TopArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        let brokers = Arc::new(OffsetReader::new(admin.clone(), context.timeout()));
        let reader = StatsReader::open(context, &admin, note).await?;
        reader.caught_up(context.timeout(), note).await;
        let mut sampler = Sampler::new(context.registry().await?, brokers, self.window.window);
        let result = match context.output() {
            Output::Json if !self.once => self.stream(&mut sampler, &reader).await,
            Output::Table if !self.once && stdout().is_terminal() => {
                self.screen(sampler, &reader, &context.registry_name()).await
            }
            _ => self.print_once(&mut sampler, &reader).await,
        };
        reader.close(context.timeout()).await;
        result
    }

    fn tables(&self, snapshot: &Snapshot, reader: &StatsReader) -> Tables {
        let stats = reader.snapshot();
        Tables::from(Rows::new(snapshot, &stats, &reader.problems(), &self.filter)).sorted(self.sort, false)
    }

    async fn print_once(&self, sampler: &mut Sampler, reader: &StatsReader) -> Result<View, CommandError> {
        let mut tables = self.tables(&Snapshot::collect(sampler, &self.filter).await?, reader);
        for _ in 0..RESAMPLES {
            let Some(until) = tables.pending else { break };
            sleep_until(until).await;
            tables = self.tables(&Snapshot::collect(sampler, &self.filter).await?, reader);
        }
        tables.offset_problems.values().for_each(|problem| note(problem));
        let value = tables.json();
        let tables = tables.marked();
        let text =
            format!("{}\n{}", list(TOPIC_COLUMNS, &tables.topics), list(GROUP_COLUMNS, &tables.groups));
        Ok(View::Report { value, text, failure: None })
    }

    /// Prints one JSON line per refresh, until stdout is closed or a signal arrives.
    async fn stream(&self, sampler: &mut Sampler, reader: &StatsReader) -> Result<View, CommandError> {
        let mut snapshot = Snapshot::collect(sampler, &self.filter).await?;
        let mut interrupt = Interrupt::install()?;
        let mut tick = ticker(self.every);
        let mut has_noted_error = false;
        let mut noted = BTreeMap::new();
        tick.reset();
        loop {
            match &snapshot.error {
                Some(error) if !has_noted_error => note(error),
                None if has_noted_error => note("lag is available again"),
                _ => {}
            }
            has_noted_error = snapshot.error.is_some();
            let tables = self.tables(&snapshot, reader);
            let new = tables.offset_problems.iter().filter(|(cluster, _)| !noted.contains_key(*cluster));
            new.for_each(|(_, problem)| note(problem));
            noted.clone_from(&tables.offset_problems);
            if let Err(error) = print::line(Output::Json, String::new, || tables.json()) {
                return error.outcome().map(|()| View::Printed);
            }
            tokio::select! {
                () = interrupt.received() => return Ok(View::Printed),
                _ = tick.tick() => snapshot.refresh(sampler, &self.filter).await,
            }
        }
    }

    async fn screen(
        &self,
        mut sampler: Sampler,
        reader: &StatsReader,
        address: &str,
    ) -> Result<View, CommandError> {
        // The operator can change the filter, so everything is sampled.
        let snapshot = Snapshot::collect(&mut sampler, "").await?;
        let mut interrupt = Interrupt::install()?;
        let (snapshots, refresh_task) = spawn_refresh(snapshot, sampler, self.every);
        let mut screen = Screen::new(self.sort, &self.filter);
        let mut keys = keys()?;
        let mut redraw = ticker(Duration::from_secs(1));
        let mut terminal = ratatui::try_init().map_err(|error| terminal_error(&error))?;
        let ended = loop {
            let stats = reader.snapshot();
            let rows = Rows::new(&snapshots.borrow(), &stats, &reader.problems(), &screen.filter);
            let tables = Tables::from(rows).sorted(screen.sort, screen.is_reversed).marked();
            if let Err(error) = terminal.draw(|frame| screen.draw(frame, &tables, &sanitize(address))) {
                break Err(terminal_error(&error));
            }
            tokio::select! {
                () = interrupt.received() => break Ok(()),
                _ = redraw.tick() => {}
                key = keys.recv() => match key.map(|key| screen.handle(&key)) {
                    Some(KeyAction::Draw) => {}
                    Some(KeyAction::Quit) | None => break Ok(()),
                },
            }
        };
        ratatui::restore();
        refresh_task.abort();
        ended.map(|()| View::Printed)
    }
}

/// Refreshes the snapshot in a background task, so that a slow cluster does not delay key presses.
fn spawn_refresh(
    first: Snapshot,
    mut sampler: Sampler,
    every: Duration,
) -> (watch::Receiver<Snapshot>, JoinHandle<()>) {
    let (snapshots, receiver) = watch::channel(first.clone());
    let refresh_task = tokio::spawn(async move {
        let (mut tick, mut snapshot) = (ticker(every), first);
        // The first tick is immediate, and `first` is still current.
        tick.tick().await;
        loop {
            tick.tick().await;
            snapshot.refresh(&mut sampler, "").await;
            snapshots.send_replace(snapshot.clone());
        }
    });
    (receiver, refresh_task)
}

/// Reads terminal events on a detached thread.
fn keys() -> Result<mpsc::Receiver<event::Event>, CommandError> {
    let (sender, keys) = mpsc::channel(64);
    let read = move || {
        while let Ok(event) = event::read() {
            if sender.blocking_send(event).is_err() {
                break;
            }
        }
    };
    std::thread::Builder::new()
        .name("zmsctl-keys".to_owned())
        .spawn(read)
        .map_err(|error| terminal_error(&error))?;
    Ok(keys)
}

fn terminal_error(error: &std::io::Error) -> CommandError {
    CommandError::Other(format!("cannot use the terminal: {error}"))
}
