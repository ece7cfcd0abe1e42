//! Confluent's Rust producer: `BOOTSTRAP LINGER_MS RATE CALLERS QUIET_TOPIC BUSY_TOPIC...`. The linger may be
//! `default`.

#[path = "../../src/distance/load.rs"]
mod load;

use std::{collections::HashMap, env, error::Error};

use confluent_kafka::{
    common::serialization::{ByteArraySerializer, StringSerializer},
    producer::{KafkaProducer, Producer, ProducerConfig, ProducerRecord, callback},
};

use self::load::{PAYLOAD, Pace, offer};

fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [bootstrap, linger, rate, callers, topics @ ..] = arguments.as_slice() else {
        return Err("too few arguments".into());
    };
    let mut properties = HashMap::from([("bootstrap.servers".to_owned(), bootstrap.clone())]);
    if linger != "default" {
        properties.insert("linger.ms".to_owned(), linger.clone());
    }
    let runtime = tokio::runtime::Runtime::new()?;
    let _context = runtime.enter();
    let producer = KafkaProducer::new(
        ProducerConfig::new(&properties)?,
        StringSerializer::default(),
        ByteArraySerializer::default(),
    )?;
    offer(Pace { rate: rate.parse()?, callers: callers.parse()? }, topics, |topic, key, sent| {
        let record = ProducerRecord::with_key(topic.to_owned(), Some(key), Some(PAYLOAD.to_vec()));
        let report = callback::new(move |_, error| sent.end(error.map_or(Ok(()), Err)));
        runtime.block_on(producer.send_with_callback(record, Some(Box::new(report))))?;
        Ok(())
    })
}
