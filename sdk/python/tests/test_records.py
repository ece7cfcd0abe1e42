"""Messages, deliveries, receipts and errors as values."""

import copy
import datetime
import pickle
import queue

import pytest
from support import PATIENCE

import zms


def test_a_test_can_build_a_delivery():
    delivery = zms.Delivery('{"id": 1}', key="k", headers={"type": "order"}, attempt=2)
    assert (delivery.json(), delivery.key, delivery.header("type")) == ({"id": 1}, b"k", b"order")
    assert not delivery.is_cancelled()
    with pytest.raises(zms.PermanentError):
        zms.Delivery(None).json()


def test_a_message_can_be_read_compared_and_pickled():
    buffer = bytearray(b"paid")
    message = zms.Message(memoryview(buffer), key="k", headers={"h": None}, tag="t")
    buffer[0] = 0
    assert (message.value, message.key, message.headers, message.tag) == (b"paid", b"k", [("h", None)], "t")
    assert pickle.loads(pickle.dumps(message)) == zms.Message(message) != zms.Message(message, id="1")
    for wrong in [{"partition": "0"}, {"tag": 1}, {"headers": {1: b""}}]:
        with pytest.raises(TypeError):
            zms.Message(b"", **wrong)


def test_a_new_tag_replaces_that_of_a_delivery():
    message = zms.Message(zms.Delivery(b"", headers={"TAGS": "paid", "h": "1"}), tag="shipped")
    assert (message.tag, message.headers) == ("shipped", [("h", b"1")])


def test_a_real_delivery_can_be_pickled_and_forwarded(client):
    deliveries = queue.SimpleQueue()
    client.subscribe("billing", deliveries.put)
    headers = {"h": "1", "__zms.retry.attempt": "2"}
    receipt = client.send("orders", memoryview(b"paid"), key="k", headers=headers).result()
    assert isinstance(receipt, zms.Receipt) and pickle.loads(pickle.dumps(receipt)).offset == 0
    delivery = deliveries.get(timeout=PATIENCE)
    restored = pickle.loads(pickle.dumps(delivery))
    assert isinstance(delivery, zms.Delivery) and restored == copy.deepcopy(delivery)
    assert (restored.value, restored.group) == (b"paid", "billing")

    client.send("orders", delivery)
    forwarded = deliveries.get(timeout=PATIENCE)
    assert (forwarded.value, forwarded.key, forwarded.headers) == (b"paid", b"k", [("h", b"1")])


def test_errors_have_a_kind_that_survives_pickling(sandbox):
    with sandbox.connect(settings={"resolve_timeout": "2s"}) as client:
        messages = [
            zms.Message(bytes(2 << 20)),
            zms.Message(b"", deliver_at=datetime.datetime.now()),
            zms.Message(b"", headers={"a\0b": ""}),
        ]
        errors = client.send_batch("orders", messages) + client.send_batch("unknown", [b""])
    errors = pickle.loads(pickle.dumps(errors))
    assert [it.kind for it in errors] == ["too_large", "unsupported", "rejected", "unregistered"]
    assert not any(it.retryable for it in errors)
