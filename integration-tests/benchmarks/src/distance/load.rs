//! The load of one producer, whichever client sends it. `DistancePeer.java` does the same.
//!
//! The crate of Confluent's client includes this file, so it may use only the standard library.

use std::{
    error::Error,
    fmt::Debug,
    io, process,
    sync::mpsc::{SyncSender, sync_channel},
    thread,
    time::{Duration, Instant},
};

type Failure = Box<dyn Error + Send + Sync>;

/// The time from the start of the load to that of the measurement.
const RISE: Duration = Duration::from_secs(3);
pub(super) const MEASURED: Duration = Duration::from_secs(5);
pub(super) const PAYLOAD: [u8; 600] = [b'x'; 600];
const KEYS: u32 = 5000;
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// Messages a second, ten of which go to the quiet topic. With callers, it only sets that share.
    pub(super) rate: u32,
    /// If this is not 0, so many messages are in flight, and each acknowledgement allows the next one.
    pub(super) callers: u32,
}

/// A message that waits for its acknowledgement.
pub(super) struct Sent {
    number: u32,
    at: Instant,
    results: SyncSender<(u32, Duration)>,
}

impl Sent {
    pub(super) fn end<E: Debug>(self, result: Result<(), E>) {
        if let Err(error) = result {
            eprintln!("bench: a send has failed: {error:?}");
            process::exit(1);
        }
        // The receiver is gone only after a failure that has been reported.
        let _ = self.results.send((self.number, self.at.elapsed()));
    }
}

/// Prints a line when the measurement begins and when it ends, and then the times and the rate. Returns at the
/// end of the standard input. The first of `topics` is the quiet one.
pub(super) fn offer(
    Pace { rate, callers }: Pace,
    topics: &[String],
    send: impl Fn(&str, String, Sent) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (sender, results) = sync_channel(usize::try_from((RISE + MEASURED).as_secs() * u64::from(rate))?);
    let send = |topic: &str, number| {
        let message = Sent { number, at: Instant::now(), results: sender.clone() };
        send(topic, format!("customer-{}", number % KEYS), message)
    };
    // The producer has connected before the load rises.
    for topic in topics {
        send(topic, 0)?;
        results.recv_timeout(TIMEOUT)?;
    }
    let is_quiet = |number: u32| number.is_multiple_of(rate / 10);
    let start = Instant::now();
    let (mut first, mut acknowledged, mut count) = (u32::MAX, Vec::new(), 0);
    loop {
        let mut due = Duration::from_secs(1) * count / rate;
        if callers == 0 {
            thread::sleep(due.saturating_sub(start.elapsed()));
        } else {
            if count >= callers {
                acknowledged.push(results.recv_timeout(TIMEOUT)?);
            }
            due = start.elapsed();
        }
        if due >= RISE + MEASURED {
            break;
        }
        if due >= RISE && first == u32::MAX {
            first = count;
            println!("began");
        }
        send(&topics[if is_quiet(count) { 0 } else { 1 + count as usize % (topics.len() - 1) }], count)?;
        count += 1;
    }
    println!("ended");
    while acknowledged.len() < count as usize {
        acknowledged.push(results.recv_timeout(TIMEOUT)?);
    }
    acknowledged.sort_by_key(|(_, time)| *time);
    let mut figures = Vec::new();
    // The busy and the quiet topics during the measurement, and then the busy ones before it.
    for (quiet, measured) in [(false, true), (true, true), (false, false)] {
        let is_selected = |number: u32| is_quiet(number) == quiet && (number >= first) == measured;
        let times: Vec<_> = acknowledged.iter().filter(|(number, _)| is_selected(*number)).collect();
        let nearest_rank = |percent: usize| times[(times.len() * percent).div_ceil(100) - 1].1;
        figures.extend([50, 99].map(|percent| nearest_rank(percent).as_secs_f64() * 1e3));
    }
    figures.push(f64::from(count - first) / MEASURED.as_secs_f64());
    println!("{figures:?}");
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}
