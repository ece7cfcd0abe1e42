//! A handler's error reaches the registry only on request, and its log has it for each reported message.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use tracing::Level;
use zms_integration_tests::{
    captured_log::Log,
    sandbox::orders_and_billing,
    wait::{TIMEOUT, eventually_async},
};
use zms_sdk::{Delivery, GroupName, Message, RetryPolicy};

#[tokio::test(flavor = "multi_thread")]
async fn by_default_only_the_log_has_the_error_of_each_blocked_partition() {
    let log = Log::at(Level::WARN);
    for is_published in [false, true] {
        let sandbox = orders_and_billing(3).await;
        let zms = sandbox.connect().await.unwrap();
        for partition in 0..3 {
            zms.send("orders", Message::new("4111").partition(partition)).await.unwrap();
        }
        let subscriber = zms.subscribe("billing").retry(RetryPolicy::new().attempts(1));
        let subscriber = if is_published { subscriber.publish_errors(true) } else { subscriber };
        let fail = |order: Delivery| Err::<(), _>(format!("card\r\n{}-4111", order.partition()));
        subscriber.handle_blocking(fail).await.unwrap();

        let published = async || {
            let members = sandbox.admin().inner().members(&GroupName::new("billing").unwrap()).await.unwrap();
            members[0].data.as_ref().unwrap()["health"].to_string()
        };
        let has_offsets = async || published().await.matches(r#""offset":0"#).count() == 3;
        eventually_async("the member reports the three messages", has_offsets).await;
        assert_eq!(published().await.contains("4111"), is_published);
        zms.close(TIMEOUT).await.unwrap();

        let logged = log.take();
        assert!(!logged.contains('\r'), "{logged}");
        assert!(is_published || (0..3).all(|it| logged.contains(&format!("{it}-4111"))), "{logged}");
    }
}
