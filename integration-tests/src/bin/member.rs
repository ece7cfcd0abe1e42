//! A group member in its own process, for tests that kill it: `member CONNECT GROUP [uneven]`. It has 4 workers and the
//! default ordering. With `uneven` it has 16 workers, orders by key and handles some messages slowly.
//!
//! It prints `ready`, and then `start|done <cluster> <partition> <offset> <key> <payload>` around each handler call. It
//! exits when its standard input closes.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use zms_sdk::consumer::Ordering;
use zms_sdk::{Delivery, Outcome, Zms};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(connect), Some(group)) = (arguments.next(), arguments.next()) else {
        return Err("usage: member CONNECT GROUP [uneven]".into());
    };
    let uneven = arguments.next().is_some_and(|word| word == "uneven");
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(0);
    });
    let zms =
        Zms::builder().zookeeper(connect).instance("remote-member").without_snapshot().connect().await?;
    let subscriber = zms.subscribe(&group).property("session.timeout.ms", "10000");
    let subscription = if uneven {
        subscriber
            .workers(16)
            .ordering(Ordering::Key)
            .handle(|delivery| handle(delivery, uneven_handler_time))
            .await?
    } else {
        subscriber.workers(4).handle(|delivery| handle(delivery, |_| HANDLER_TIME)).await?
    };
    subscription.ready().await?;
    print_line("ready");
    std::future::pending::<()>().await;
    Ok(())
}

const HANDLER_TIME: Duration = Duration::from_millis(5);

/// Delays every 40th offset, so that later messages with other keys complete before it.
fn uneven_handler_time(offset: i64) -> Duration {
    if offset % 40 == 7 { Duration::from_secs(3) } else { HANDLER_TIME }
}

async fn handle(delivery: Delivery, handler_time: fn(i64) -> Duration) -> Outcome {
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    let message = format!(
        "{} {} {} {} {}",
        delivery.cluster(),
        delivery.partition(),
        delivery.offset(),
        text(delivery.key()),
        text(delivery.payload()),
    );
    print_line(&format!("start {message}"));
    tokio::time::sleep(handler_time(delivery.offset())).await;
    print_line(&format!("done {message}"));
    Outcome::Done
}

/// Writes each line in one call, so that a kill truncates at most one line.
fn print_line(line: &str) {
    let _ = std::io::stdout().write_all(format!("{line}\n").as_bytes());
}
