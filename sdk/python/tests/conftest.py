import pytest

from zms.testing import Sandbox


@pytest.fixture
def sandbox():
    """Has the topic `orders` with one partition on cluster `a`, and its group `billing`."""
    sandbox = Sandbox("a", "b")
    sandbox.add_topic("orders", 1, "a")
    sandbox.add_group("billing", "orders")
    return sandbox


@pytest.fixture
def client(sandbox):
    with sandbox.connect() as client:
        yield client
