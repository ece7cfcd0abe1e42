import datetime

import pytest
from support import eventually

import zms


def test_every_field_arrives(client):
    headers = [("h", b"1"), ("null", None), ("h", "é")]
    message = zms.Message(None, key=b"k", headers=headers, tag="t", id="id", partition=0, timestamp_ms=1700)
    receipt = client.send("orders", message).result()
    assert (receipt.cluster, receipt.topic, receipt.partition, receipt.offset) == ("a", "orders", 0, 0)
    client.send("orders", bytearray(b'{"a": 1}'), headers={"h": ""}).result()

    seen = []
    client.subscribe("billing", seen.append)
    eventually(lambda: len(seen) == 2)
    first, second = seen
    assert (first.value, first.key, first.id, first.timestamp_ms, first.attempt) == (
        None,
        b"k",
        "id",
        1700,
        1,
    )
    assert first.headers[:4] == [("h", b"1"), ("null", None), ("h", "é".encode()), ("TAGS", b"t")]
    assert (second.json(), second.key, second.header("h")) == ({"a": 1}, None, b"")
    assert (second.group, second.cluster, second.topic, second.offset) == ("billing", "a", "orders", 1)


def test_callbacks_keep_the_order_through_a_full_buffer_and_precede_close(sandbox):
    offsets = []
    with sandbox.connect(settings={"producer.buffer": "2MiB"}) as client:
        for _ in range(300):
            client.send_with("orders", bytes(10_000), lambda receipt, _: offsets.append(receipt.offset))
    assert offsets == list(range(300))


def test_a_close_accepts_an_infinite_timeout(sandbox):
    client = sandbox.connect()
    sent = client.send("orders", b"")
    client.close(float("inf"))
    assert sent.result(0).offset == 0


def test_a_failing_callback_stops_no_other(client, caplog):
    receipts = []
    client.send_with("orders", b"", lambda *_: client.flush())
    client.send_with("orders", b"", lambda receipt, _: receipts.append(receipt))
    client.flush()
    assert len(receipts) == 1
    assert "a callback cannot flush" in caplog.text


def test_errors_say_whether_the_message_may_be_stored(sandbox):
    client = sandbox.connect(settings={"resolve_timeout": "500ms", "producer.properties.linger.ms": 1000})
    with pytest.raises(zms.NotSentError, match="unknown"):
        client.send("unknown", b"").result()
    later = zms.Message(b"", deliver_at=datetime.datetime.now() + datetime.timedelta(hours=1))
    large, delayed, small = client.send_batch("orders", [bytes(2 << 20), later, b""])
    assert isinstance(large, zms.NotSentError) and not large.retryable
    assert isinstance(delayed, zms.NotSentError)
    assert small.offset == 0

    sending = client.send("orders", b"")
    with pytest.raises(TimeoutError):
        sending.result(0)
    client.close()
    assert sending.done() and sending.result() is sending.result()
    with pytest.raises(zms.ClosedError):
        client.send("orders", b"").result()


@pytest.mark.parametrize("is_kept", [False, True])
def test_failures_that_nothing_reads_are_logged_once_and_fail_the_block(sandbox, caplog, is_kept):
    with pytest.raises(zms.ShutdownError, match="3 sends have failed"), sandbox.connect() as client:
        sends = [client.send("orders", bytes(2 << 20)) for _ in range(3)]
        client.flush()
        if not is_kept:
            sends.clear()
    eventually(lambda: "a send has failed" in caplog.text)
    assert caplog.text.count("a send has failed") == 1


def test_an_abandoned_wait_and_a_callback_do_not_fail_the_close(sandbox, caplog):
    with sandbox.connect(settings={"resolve_timeout": "500ms"}) as client:
        abandoned = client.send("unknown", b"")
        with pytest.raises((TimeoutError, zms.NotSentError)):
            abandoned.result(0)
        client.send_with("not a name", b"", lambda *_: None)
        client.flush()
    assert abandoned.done()
    eventually(lambda: "a send has failed" in caplog.text)


@pytest.mark.parametrize(("status", "raised"), [(0, zms.ShutdownError), (3, SystemExit)])
def test_an_unread_failure_replaces_only_a_successful_exit(sandbox, status, raised):
    with pytest.raises(raised), sandbox.connect() as client:
        client.send("not a name", b"")
        raise SystemExit(status)


def test_a_value_of_the_wrong_type_sends_nothing(client):
    with pytest.raises(TypeError, match="bytes, bytearray or str, not dict"):
        client.send_batch("orders", [b"", {"id": 1}])
    with pytest.raises(TypeError, match="a list of messages"):
        client.send_batch("orders", "abc")
    with pytest.raises(TypeError, match="the address must be"):
        zms.connect(["localhost:1"])
    with pytest.raises(TypeError, match="a key must be"):
        client.send("orders", b"", key=42)
    with pytest.raises(TypeError, match="callback"):
        client.send_with("orders", b"", None)
    assert client.send("orders", b"").result().offset == 0


def test_options_override_the_environment_which_overrides_the_file(sandbox, tmp_path, monkeypatch):
    file = tmp_path / "zms.toml"
    file.write_text("producer.buffer = '200kB'")

    def has_share(expected, **options):
        # The error for a buffer that is too small names half of its size.
        with pytest.raises(zms.ConfigError, match=expected):
            sandbox.connect(config=file, **options)

    has_share("100000 bytes")
    monkeypatch.setenv("ZMS_PRODUCER_BUFFER", "400kB")
    has_share("200000 bytes")
    has_share("300000 bytes", settings={"producer.buffer": 600_000})
    with pytest.raises(zms.ConfigError, match="did you mean buffer"):
        sandbox.connect(settings={"producer": {"bufer": "1MiB"}})
