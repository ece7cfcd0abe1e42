//! Dead-letter headers.

use zms_integration_tests::{recorder::Recorder, sandbox::sandbox, wait::TIMEOUT};
use zms_sdk::{Message, Outcome};

const RELEASES: [&str; 3] = ["0.1.0", "0.1.1", "0.1.5"];

type HeaderList = Vec<(String, String)>;

fn released(release: &str) -> HeaderList {
    let text = std::fs::read_to_string(format!("tests/fixtures/{release}/dead-letter-headers.json")).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Sends a message with `headers` to a handler that rejects it, and returns the headers of the dead letter
/// that `release` knew.
async fn dead_letter(release: &str, headers: &[(String, String)]) -> HeaderList {
    let sandbox = sandbox(1, &[("compat-orders", "a"), ("dlq.compat-billing", "a")]).await;
    sandbox.group("compat-billing", "compat-orders").await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let mut message = Message::new("paid").timestamp_ms(1_790_000_000_000);
    for (name, value) in headers.iter().cloned() {
        message = message.header(name, value);
    }
    zms.send("compat-orders", message).await.unwrap();
    let reject = |_| Outcome::dead_letter("no such customer");
    let _billing = zms.subscribe("compat-billing").handle_blocking(reject).await.unwrap();

    let letters = Recorder::new();
    let _reader = letters.attach_blocking(zms.standalone("dlq.compat-billing")).await;
    let letter = letters.at_least(1).await.remove(0);
    let text = |value: Option<&[u8]>| String::from_utf8(value.unwrap().to_vec()).unwrap();
    let mut headers: HeaderList =
        letter.headers().iter().map(|header| (header.name.to_owned(), text(header.value))).collect();
    zms.close(TIMEOUT).await.unwrap();
    let released = released(release);
    headers.retain(|(name, _)| released.iter().any(|(known, _)| known == name));
    headers
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_are_written_as_released() {
    for release in RELEASES {
        assert_eq!(dead_letter(release, &[("tenant".into(), "7".into())]).await, released(release));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replaying_a_released_dead_letter_continues_its_count() {
    for release in RELEASES {
        let mut expected = released(release);
        expected.iter_mut().find(|(name, _)| name == "__zms.dlq.times").unwrap().1 = "2".into();
        assert_eq!(dead_letter(release, &released(release)).await, expected);
    }
}
