//! A migration of a group whose service supplies its start offsets.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use zms_integration_tests::{
    recorder::Recorder,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Message, consumer::AssignmentChange, testing::Sandbox};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cutover_waits_for_a_stored_offset_below_the_commit() {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    sandbox.topic("orders", 1, "a").await.unwrap();
    sandbox.group("billing", "orders").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    for number in 0..4 {
        zms.send("orders", Message::new(format!("{number}"))).await.unwrap();
    }
    let earlier = Recorder::new();
    let subscription = earlier.join(zms.subscribe("billing")).await;
    eventually("everything is handled", || earlier.count() == 4).await;
    subscription.shutdown(TIMEOUT).await.unwrap();

    // The database is restored from a backup, and is down until the migration has long been waiting.
    let (calls, is_up) = (Recorder::new(), Arc::new(AtomicBool::new(false)));
    let database = Arc::clone(&is_up);
    let load = move |logs: AssignmentChange| {
        let rows = logs.log_ids.into_iter().filter(|_| logs.cluster.as_str() == "a").map(|log| (log, 1));
        std::future::ready(database.load(SeqCst).then(|| rows.collect::<Vec<_>>()).ok_or("it is down"))
    };
    let subscription = calls.join(zms.subscribe("billing").start_offsets(load)).await;
    let restore = async {
        eventually("the callback keeps failing", || subscription.inspect().counts.callback_failures > 7)
            .await;
        assert_eq!(zms.send("orders", Message::new("4")).await.unwrap().cluster.as_str(), "a");
        is_up.store(true, SeqCst);
    };
    tokio::join!(sandbox.migrate("orders", "b"), restore).0.unwrap();
    assert_eq!(calls.numbers(), [1, 2, 3, 4]);
    zms.close(TIMEOUT).await.unwrap();
}
