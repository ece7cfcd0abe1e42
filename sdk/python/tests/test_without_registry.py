"""The settings of a service that has only a Kafka address."""

import pytest

import zms


def test_both_addresses_are_refused():
    with pytest.raises(zms.ConfigError, match="both ZooKeeper's address"):
        zms.connect("zookeeper.invalid:2181", kafka="kafka.invalid:9092")


def test_a_subscription_without_a_registry_needs_topics():
    client = zms.connect(kafka="kafka.invalid:9092")
    with client, pytest.raises(zms.ConfigError, match="must name its topics"):
        client.subscribe("billing", print)


def test_topics_must_agree_with_the_registry(client):
    with pytest.raises(zms.ConfigError, match="names the topics orders,refunds"):
        client.subscribe("billing", print, topics=["orders", "refunds"])
    client.subscribe("billing", print, topics="orders").ready()
