//! `zmsctl top`.

mod collector;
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
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};

use self::{
    collector::Estate,
    screen::{Screen, Wish},
    table::{Direction, GROUP_COLUMNS, Sort, TOPIC_COLUMNS, Tables},
};
use crate::{
    context::Context,
    error::CommandError,
    metrics::{Brokers, Feed, Sampler, WindowArgs},
    output::{
        print::{self, note},
        text::{duration, visible},
        view::{Output, View, list},
    },
    signal::Interrupt,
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
    /// Only topics and groups whose names contain this.
    #[arg(default_value = "", hide_default_value = true)]
    filter: String,
    /// What comes first.
    #[arg(long, value_enum, default_value_t)]
    sort: Sort,
    /// Prints the tables once. So it is where the output is no terminal; JSON without it is a line every --every.
    #[arg(long)]
    once: bool,
    /// How often the registry is read and clusters are asked for offsets.
    #[arg(long, default_value = "5s", value_parser = duration, value_name = "DURATION")]
    every: Duration,
    #[command(flatten)]
    window: WindowArgs,
}

impl TopArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let admin = context.admin().await?;
        let brokers = Arc::new(Brokers::new(admin.clone(), context.wait()));
        let feed = Feed::open(context, &admin).await?;
        feed.caught_up(context.wait()).await;
        let mut sampler = Sampler::new(context.registry().await?, brokers, self.window);
        let shown = match context.output() {
            Output::Json if !self.once => self.stream(&mut sampler, &feed).await,
            Output::Table if !self.once && stdout().is_terminal() => {
                self.screen(sampler, &feed, &context.registry_name()).await
            }
            _ => self.answer(&mut sampler, &feed).await,
        };
        feed.close(context.wait()).await;
        shown
    }

    fn tables(&self, estate: &Estate, feed: &Feed) -> Tables {
        let figures = feed.board().figures(Instant::now());
        Tables::new(estate, &figures, &feed.problems(), &self.filter).sorted(self.sort, Direction::Usual)
    }

    async fn answer(&self, sampler: &mut Sampler, feed: &Feed) -> Result<View, CommandError> {
        let mut tables = self.tables(&Estate::look(sampler, &self.filter).await?, feed);
        for _ in 0..RESAMPLES {
            let Some(until) = tables.pending else { break };
            sleep_until(until).await;
            tables = self.tables(&Estate::look(sampler, &self.filter).await?, feed);
        }
        tables.offset_problems.values().for_each(|problem| note(problem));
        let text =
            format!("{}\n{}", list(TOPIC_COLUMNS, &tables.topics), list(GROUP_COLUMNS, &tables.groups));
        Ok(View::Report { value: tables.json(), text, failure: None })
    }

    /// A line for each look, until nobody reads or the operator ends it.
    async fn stream(&self, sampler: &mut Sampler, feed: &Feed) -> Result<View, CommandError> {
        let mut estate = Estate::look(sampler, &self.filter).await?;
        let mut interrupt = Interrupt::watch()?;
        let mut look = paced(self.every);
        let mut is_said = false;
        let mut noted = BTreeMap::new();
        look.reset();
        loop {
            match &estate.trouble {
                Some(trouble) if !is_said => note(trouble),
                None if is_said => note("lag is known again"),
                _ => {}
            }
            is_said = estate.trouble.is_some();
            let tables = self.tables(&estate, feed);
            let new = tables.offset_problems.iter().filter(|(cluster, _)| !noted.contains_key(*cluster));
            new.for_each(|(_, problem)| note(problem));
            noted.clone_from(&tables.offset_problems);
            if let Err(gone) = print::line(Output::Json, String::new, || tables.json()) {
                return gone.outcome().map(|()| View::Printed);
            }
            tokio::select! {
                () = interrupt.received() => return Ok(View::Printed),
                _ = look.tick() => estate.look_again(sampler, &self.filter).await,
            }
        }
    }

    async fn screen(&self, mut sampler: Sampler, feed: &Feed, address: &str) -> Result<View, CommandError> {
        // The operator can change the filter, so everything is sampled.
        let estate = Estate::look(&mut sampler, "").await?;
        let mut interrupt = Interrupt::watch()?;
        let (estates, looking) = keep_looking(estate, sampler, self.every);
        let mut screen = Screen::new(self.sort, &self.filter);
        let mut keys = keys()?;
        let mut redraw = paced(Duration::from_secs(1));
        let mut terminal = ratatui::try_init().map_err(|error| cannot(&error))?;
        let ended = loop {
            let figures = feed.board().figures(Instant::now());
            let tables = Tables::new(&estates.borrow(), &figures, &feed.problems(), &screen.filter);
            let tables = tables.sorted(screen.sort, screen.direction);
            if let Err(error) = terminal.draw(|frame| screen.draw(frame, &tables, &visible(address))) {
                break Err(cannot(&error));
            }
            tokio::select! {
                () = interrupt.received() => break Ok(()),
                _ = redraw.tick() => {}
                key = keys.recv() => match key.map(|key| screen.handle(&key)) {
                    Some(Wish::Draw) => {}
                    Some(Wish::End) | None => break Ok(()),
                },
            }
        };
        ratatui::restore();
        looking.abort();
        ended.map(|()| View::Printed)
    }
}

/// Looks at registry and clusters in the background, so that one that is slow holds up no key.
fn keep_looking(
    first: Estate,
    mut sampler: Sampler,
    every: Duration,
) -> (watch::Receiver<Estate>, JoinHandle<()>) {
    let (estates, seen) = watch::channel(first.clone());
    let looking = tokio::spawn(async move {
        let (mut look, mut estate) = (paced(every), first);
        // The first tick comes at once, and that was done.
        look.tick().await;
        loop {
            look.tick().await;
            estate.look_again(&mut sampler, "").await;
            estates.send_replace(estate.clone());
        }
    });
    (seen, looking)
}

/// What the operator types, read by a thread that ends with the process or with the terminal.
fn keys() -> Result<mpsc::Receiver<event::Event>, CommandError> {
    let (typed, keys) = mpsc::channel(64);
    let read = move || {
        while let Ok(event) = event::read() {
            if typed.blocking_send(event).is_err() {
                break;
            }
        }
    };
    std::thread::Builder::new().name("zmsctl-keys".to_owned()).spawn(read).map_err(|error| cannot(&error))?;
    Ok(keys)
}

fn paced(every: Duration) -> tokio::time::Interval {
    let mut interval = interval(every);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

fn cannot(error: &std::io::Error) -> CommandError {
    CommandError::Other(format!("cannot use the terminal: {error}"))
}
