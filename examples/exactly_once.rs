//! Books each order exactly once in `SQLite`, by storing its offset in the transaction of the booking.
//!
//! Usage: `exactly_once [DATABASE] [GROUP]`. Needs the topic `orders` and the group `billing`; see
//! `docs/exactly-once.md`.

use std::{
    collections::HashMap,
    env,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rusqlite::{Connection, OptionalExtension, Transaction};
use serde::Deserialize;
use zms_sdk::{Delivery, Zms, consumer::Batch};

type Error = Box<dyn std::error::Error + Send + Sync>;

const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS offsets (log TEXT PRIMARY KEY, next INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS bookings (message_id TEXT UNIQUE, customer TEXT NOT NULL, cents INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS rejected (payload BLOB, reason TEXT NOT NULL);";

/// Changes no row if another member has advanced the offset since this one has read it.
const ADVANCE: &str = "
    INSERT INTO offsets (log, next) VALUES (?1, ?2)
    ON CONFLICT (log) DO UPDATE SET next = ?2 WHERE next = ?3";

#[derive(Deserialize)]
struct Order {
    customer: String,
    cents: i64,
}

struct Database(Mutex<Connection>);

impl Database {
    fn connection(&self) -> MutexGuard<'_, Connection> {
        // A panic rolls its transaction back, so the connection stays usable.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_offset(&self, log: &str) -> rusqlite::Result<Option<i64>> {
        self.connection()
            .query_row("SELECT next FROM offsets WHERE log = ?1", [log], |row| row.get(0))
            .optional()
    }

    fn start_offsets(&self, logs: Vec<String>) -> Result<HashMap<String, i64>, Error> {
        let mut offsets = HashMap::new();
        for log in logs {
            let next = self.next_offset(&log)?;
            println!("reading log {log}, whose stored offset is {next:?}");
            offsets.extend(next.map(|next| (log, next)));
        }
        Ok(offsets)
    }

    /// A batch has messages of one log, in order. After an error, the SDK passes it again.
    fn book(&self, batch: &Batch) -> Result<(), Error> {
        let Some(last) = batch.as_slice().last() else { return Ok(()) };
        let stored = self.next_offset(last.log_id())?;
        let is_new = |delivery: &&Delivery| stored.is_none_or(|next| delivery.offset() >= next);
        if !is_new(&last) {
            return Ok(());
        }
        let mut connection = self.connection();
        let transaction = connection.transaction()?;
        if transaction.execute(ADVANCE, (last.log_id(), last.offset() + 1, stored))? == 0 {
            return Err("another member has booked orders of this partition meanwhile".into());
        }
        for delivery in batch.iter().filter(is_new) {
            insert(&transaction, delivery)?;
        }
        Ok(transaction.commit()?)
    }
}

fn insert(transaction: &Transaction<'_>, delivery: &Delivery) -> rusqlite::Result<usize> {
    match delivery.json::<Order>() {
        // A message that the brokers have stored twice has two offsets, but one id.
        Ok(order) => transaction.execute(
            "INSERT INTO bookings VALUES (?1, ?2, ?3) ON CONFLICT (message_id) DO NOTHING",
            (delivery.id(), order.customer, order.cents),
        ),
        Err(error) => transaction
            .execute("INSERT INTO rejected VALUES (?1, ?2)", (delivery.payload(), error.to_string())),
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let argument = |position, default: &str| env::args().nth(position).unwrap_or_else(|| default.to_owned());
    let connection = Connection::open(argument(1, "bookings.db"))?;
    connection.execute_batch(SCHEMA)?;
    let database = Arc::new(Database(Mutex::new(connection)));
    let offsets = Arc::clone(&database);

    let zms = Zms::builder().connect().await?;
    let _billing = zms
        .subscribe(&argument(2, "billing"))
        .start_offsets(move |logs| {
            let database = Arc::clone(&offsets);
            async move { tokio::task::spawn_blocking(move || database.start_offsets(logs.log_ids)).await? }
        })
        .handle_batch_blocking(100, move |batch| database.book(&batch))
        .await?;
    zms.run_until_signal(Duration::from_secs(10)).await?;
    Ok(())
}
