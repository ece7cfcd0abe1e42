//! A member with a retry topic. The tests call [`join`] for the current release, and `./dev` builds this file
//! as a program of earlier ones.
//!
//! Usage: `retry_member GROUP JOURNAL`. The program runs until its standard input closes.

use std::{
    env,
    error::Error,
    fs::File,
    io::{self, Write as _},
    path::Path,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use zms_sdk::{Delivery, Outcome, RetryPolicy, Subscription, Zms, consumer::Exhausted};

/// One line of a journal.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Call {
    /// The version of the SDK.
    pub(crate) version: String,
    /// The message's topic, partition and offset.
    pub(crate) origin: (String, i32, i64),
    pub(crate) attempt: usize,
    pub(crate) at: SystemTime,
    /// The delay that the handler has asked for, unless it has succeeded.
    pub(crate) delay: Option<Duration>,
}

/// Joins `group`, and appends each handler call to `journal`. A payload lists the delays of its retries in
/// milliseconds, as JSON.
pub(crate) async fn join(zms: &Zms, group: &str, journal: &Path) -> Result<Subscription, Box<dyn Error>> {
    let journal = File::options().append(true).open(journal)?;
    let handler = move |delivery: Delivery| {
        let delays: Vec<u64> = delivery.json().expect("the payload lists delays");
        let attempt = delivery.attempt() as usize;
        let call = Call {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            origin: (delivery.topic().to_string(), delivery.partition(), delivery.offset()),
            attempt,
            at: SystemTime::now(),
            delay: delays.get(attempt - 1).copied().map(Duration::from_millis),
        };
        // One `write` for each line keeps the lines of several threads and processes apart.
        let line = serde_json::to_string(&call).expect("a call serializes") + "\n";
        (&journal).write_all(line.as_bytes()).expect("the journal can be written");
        call.delay.map_or(Outcome::Done, Outcome::RetryAfter)
    };
    let policy = RetryPolicy::new().attempts(10).then(Exhausted::DeadLetter).via_retry_topic();
    Ok(zms.subscribe(group).retry(policy).handle_blocking(handler).await?)
}

#[cfg_attr(test, expect(dead_code, reason = "only an earlier release runs this file as a program"))]
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [group, journal] = &arguments[..] else {
        return Err("usage: retry_member GROUP JOURNAL".into());
    };
    let zms = Zms::builder().without_snapshot().connect().await?;
    let _subscription = join(&zms, group, journal.as_ref()).await?;
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    Ok(zms.close(Duration::from_secs(60)).await?)
}
