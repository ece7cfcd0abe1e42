"""Handlers for each topic, their outputs, and the wait to catch up."""

import copy

import pytest
from support import PATIENCE, SOON, in_loop, numbered, numbers

import zms


@pytest.fixture
def items(sandbox):
    sandbox.add_topic("items", 1, "b")
    sandbox.add_group("shipping", "items")


@pytest.mark.usefixtures("items")
def test_outputs_keep_their_order_and_get_ids_of_their_own(client):
    def split(order, delivery):
        delivery.send("items", delivery)
        delivery.send("items", str(order), key="k", headers=delivery.headers)
        if order == 50 and delivery.attempt == 1:
            raise OSError("the outputs of this call are dropped")

    client.send_batch("orders", [zms.Message(str(it), id=f"order-{it}") for it in range(100)])
    client.subscribe("billing", {"orders": zms.typed(split)}, **SOON).caught_up(PATIENCE)
    seen = []
    client.subscribe("shipping", seen.append, ready_when_caught_up=True).ready(PATIENCE)
    assert numbers(seen) == sorted([*range(100)] * 2)
    assert len({it.id for it in seen if not it.id.startswith("order")}) == 200
    with pytest.raises(RuntimeError, match="a copy"):
        copy.copy(seen[0]).send("items", b"")


@pytest.mark.usefixtures("items")
@in_loop
async def test_an_async_handler_has_a_decoder_and_outputs(sandbox):
    async def double(number, delivery):
        delivery.send("items", str(2 * number))

    async def ship(delivery):
        seen.append(delivery)

    seen = []
    async with sandbox.connect_async() as client:
        await client.send_batch("orders", ["no number", *numbered(range(3))])
        handlers = {"orders": zms.typed(double, decode=int)}
        await (await client.subscribe("billing", handlers, attempts=10**9, exhausted="skip")).caught_up()
        await (await client.subscribe("shipping", ship)).caught_up()
    assert numbers(seen) == [0, 2, 4]


def test_a_handler_that_sends_is_tested_without_a_broker():
    order = zms.Delivery('{"id": 7}')
    zms.typed(lambda value, delivery: delivery.send("invoices", str(value["id"]), key="k"))(order)
    assert order.outputs == [("invoices", zms.Message("7", key="k"))]


def test_handlers_that_cannot_work_are_refused(client):
    async def later(message, delivery):
        pass

    for handlers, options, error, reason in [
        ({}, {}, zms.ConfigError, "no handler"),
        ({"orders": zms.typed(len)}, {}, TypeError, "the message and the delivery"),
        ({"orders": zms.typed(later)}, {}, TypeError, "plain function"),
        ({"orders": print}, {"topics": "orders"}, zms.ConfigError, "leave out topics"),
        ({"ordres": print}, {}, zms.ZmsError, "entry has orders"),
    ]:
        with pytest.raises(error, match=reason):
            client.subscribe("billing", handlers, **options)
