//! Measures how long a group of Java consumers pauses when its topic changes clusters.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tokio::task::block_in_place;
use zms_sdk::ClusterName;
use zms_sdk::migration::{MigrationOptions, Mode, Risk};
use zms_sdk_operator::migration::Migrator;

use crate::deployment::Deployment;
use crate::java::{Event, RunningService, ZmsConsole, ZmsService};
use crate::multiprocess::journal;
use crate::wait::eventually;

/// A way to move a topic from cluster `a` to `b`.
#[derive(Clone, Debug)]
pub enum Switch {
    /// A migration with default settings.
    Migration(Mode),
    /// ZMS's console changes the entries of the topic and the group at the same time.
    Console,
}

/// The effect of one switch on a Java producer and a group of two Java consumers.
#[derive(Debug)]
pub struct JavaPause {
    /// The longest time without a handler call.
    pub pause: Duration,
    /// The sends that failed.
    pub failed: usize,
    /// The acknowledged messages that were never handled.
    pub lost: usize,
    /// The repeated handler calls.
    pub duplicates: usize,
}

/// Switches a new topic of 8 partitions at `rate` messages a second.
///
/// # Panics
/// When the migration fails or the group does not reach the target.
pub async fn java_pause(deployment: &Deployment, switch: Switch, rate: u32) -> JavaPause {
    let (connect, topic) = (deployment.connect_string(), deployment.add_topic("java", 8).await);
    let group = deployment.add_group(&topic).await;
    let consumers =
        [(); 2].map(|()| block_in_place(|| ZmsService::consumer(connect, group.as_str()).start()));
    let producer = block_in_place(|| ZmsService::producer(connect, topic.as_str()).rate(rate).start());
    let all_read = |cluster: &str| {
        consumers
            .iter()
            .all(|consumer| consumer.handled().last().is_some_and(|event| event.cluster == cluster))
    };
    eventually("both consumers read the source", || all_read("a")).await;
    let started = journal::now();
    match switch {
        Switch::Migration(mode) => {
            let options = MigrationOptions::to(ClusterName::new("b").expect("a valid name"))
                .mode(mode)
                .accept_legacy()
                .accept(Risk::FewerReplicas);
            Migrator::new(deployment.registry().clone())
                .start(&topic, options)
                .end()
                .await
                .expect("the migration succeeds");
        }
        Switch::Console => block_in_place(|| {
            let console = ZmsConsole::new(connect);
            // In sequence, the start of the second JVM would count as a pause.
            std::thread::scope(|scope| {
                scope.spawn(|| console.move_topic(topic.as_str(), "b"));
                console.move_group(group.as_str(), "b");
            });
        }),
    }
    eventually("both consumers read the target", || all_read("b")).await;
    block_in_place(|| producer.stop());
    let acknowledged = records(&producer.acknowledged());
    let handled = || consumers.iter().flat_map(RunningService::handled).collect::<Vec<_>>();
    eventually("the target is consumed", || {
        acknowledged.difference(&records(&handled())).all(|(cluster, ..)| cluster == "a")
    })
    .await;
    let handled = handled();
    let mut times: Vec<_> = handled.iter().map(|event| event.time.max(started)).collect();
    times.sort_unstable();
    JavaPause {
        pause: times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default(),
        failed: producer.failed().len(),
        lost: acknowledged.difference(&records(&handled)).count(),
        duplicates: handled.len() - records(&handled).len(),
    }
}

fn records(events: &[Event]) -> BTreeSet<(String, i32, i64)> {
    events.iter().map(|event| (event.cluster.clone(), event.partition, event.offset)).collect()
}

impl fmt::Display for JavaPause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause, failed, lost, duplicates } = self;
        write!(
            f,
            "paused {:.1} s, {failed} failed sends, {lost} lost, {duplicates} duplicates",
            pause.as_secs_f32()
        )
    }
}
