"""A Celery worker whose tasks send reminders, and whose children forward each order as an invoice.

CELERY_BROKER_URL=redis://localhost celery --app billing_worker worker --max-tasks-per-child 100
"""

from celery import Celery, signals
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider

import zms

app = Celery("billing")
# A child's start may wait for ZooKeeper for longer than the default of 4 s.
app.conf.worker_proc_alive_timeout = 30
client: zms.Client


@signals.worker_process_init.connect
def connect(**_details: object) -> None:
    """Runs in each child. The main process must have no open client, because it forks to replace a child."""
    global client
    # A real service adds an exporter. Without a provider, the invoice would not continue the order's trace.
    trace.set_tracer_provider(TracerProvider())
    client = zms.connect(instance="billing-worker")
    client.subscribe("billing", bill, ordering="key")


def bill(order: zms.Delivery) -> None:
    # The wait keeps the order from being committed before its invoice is stored.
    client.send("invoices", order.value, key=order.key, headers={"billed-by": "celery"}).result()


@app.task
def remind(customer: str) -> None:
    # A child that ends closes its client, which flushes. A send that fails is logged.
    client.send("reminders", "please pay", key=customer)
