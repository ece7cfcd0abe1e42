"""Signals, the interpreter's exit and forks, each in a process of its own."""

import signal

import pytest
from programs import LINGERING, PRELUDE, run


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_run_after_the_handler_and_the_commit(number):
    script = """
        def handle(delivery):
            while signal.getsignal(signal.SIGINT) is signal.default_int_handler:
                time.sleep(0.01)
            print("waiting")
            while signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
                time.sleep(0.01)
            print("handled")

        with deploy().connect() as client:
            client.send("orders", b"first").result()
            client.subscribe("billing", handle).run()
            client.send("orders", b"second").result()
            seen = threading.Event()
            client.subscribe("billing", lambda it: print(it.value.decode()) or seen.set())
            seen.wait()
    """
    assert run(script, number) == (0, ["handled", "second"])


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_all_async_runs(number):
    script = """
        async def main():
            sandbox = deploy()
            sandbox.add_group("audit", "orders")
            async with sandbox.connect_async() as client:
                subscriptions = [await client.subscribe(it, asyncio.sleep) for it in ["billing", "audit"]]
                runs = asyncio.gather(*(it.run() for it in subscriptions))
                await subscriptions[1].ready()
                print("waiting")
                await runs
                print("ended")

        asyncio.run(main())
    """
    assert run(script, number) == (0, ["ended"])


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, -signal.SIGINT), (signal.SIGTERM, 143)])
def test_a_signal_interrupts_a_wait_and_the_exit_flushes(number, code):
    script = f"""
        client = deploy().connect({LINGERING})
        client.send_with("orders", b"", lambda receipt, error: print("stored", receipt.offset))
        sending = client.send("orders", b"")
        print("waiting")
        sending.result()
        signal.pause()
    """
    assert run(script, number) == (code, ["stored", "0"])


def test_sigterm_closes_an_async_client():
    script = f"""
        async def main():
            async with deploy().connect_async({LINGERING}) as client:
                await client.send_with("orders", b"", lambda receipt, error: print("stored", receipt.offset))
                print("waiting")
                await asyncio.Future()

        asyncio.run(main())
    """
    assert run(script, signal.SIGTERM) == (143, ["stored", "0"])


def test_an_exit_hook_can_send_or_gets_an_error():
    before = """
import atexit
def send_late():
    try:
        client.send("orders", b"")
    except zms.ZmsError:
        print("refused")
atexit.register(send_late)
"""
    script = """
        atexit.register(lambda: client.send_with("orders", b"", lambda it, _: print("stored", it.offset)))
        sandbox = deploy()
        client = sandbox.connect()
    """
    assert run(script, before=before) == (0, ["stored", "0", "refused"])


def test_the_exit_waits_for_busy_handlers():
    script = """
        client = deploy().connect()
        client.send_batch("orders", [b""] * 1000)
        running = threading.Event()
        client.subscribe("billing", lambda _: running.set() or print("[") or time.sleep(0.1) or print("]"))
        running.wait()
    """
    code, output = run(script)
    assert (code, output[-1]) == (0, "]")


def test_children_that_connect_after_the_fork_work():
    script = """
        zms.metrics()
        for _ in range(2):
            if os.fork() == 0:
                with deploy().connect() as client:
                    print(client.send("orders", b"").result().cluster)
                sys.exit()
            assert os.wait()[1] == 0
    """
    assert run(script) == (0, ["a", "a"])


def test_any_other_use_across_a_fork_raises():
    script = f"""
        sandbox = deploy()
        client = sandbox.connect({LINGERING})
        subscription = client.subscribe("billing", len)
        sending = client.send("orders", b"", key="k")

        async def connect():
            await zms.connect_async("localhost:1")

        uses = [
            lambda: client.send("orders", b""), lambda: client.subscribe("billing", print), client.flush,
            client.health, client.close, subscription.run, subscription.shutdown, sending.result, zms.metrics,
            sandbox.connect, deploy, lambda: zms.connect("localhost:1"), lambda: asyncio.run(connect()),
        ]
        if os.fork() == 0:
            for use in uses:
                try:
                    use()
                except zms.ForkError:
                    print("refused")
            assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
            sys.exit()
        assert os.wait()[1] == 0
        subscription.shutdown()
        client.close()
        print(sending.result().offset)
    """
    assert run(script) == (0, ["refused"] * 13 + ["0"])


@pytest.mark.parametrize("method", ["spawn", "forkserver"])
def test_multiprocessing_starts_children_that_can_connect(method):
    script = f"""
        import multiprocessing

        child = {PRELUDE + 'print(deploy().connect().send("orders", b"").result().cluster, flush=True)'!r}
        with deploy().connect():
            process = multiprocessing.get_context("{method}").Process(target=exec, args=[child, {{}}])
            process.start()
            process.join()
            sys.exit(process.exitcode)
    """
    assert run(script) == (0, ["a"])


@pytest.mark.parametrize("first", ["zms", "confluent_kafka"])
def test_confluent_kafka_works_in_the_same_process(first):
    script = """
        import confluent_kafka

        other = confluent_kafka.Producer({"test.mock.num.brokers": 1})
        with deploy().connect() as client:
            other.produce("other", b"", on_delivery=lambda error, message: print(error, message.offset()))
            print(client.send("orders", b"").result().offset)
            other.flush()
    """
    assert run(script, before=f"import {first}") == (0, ["0", "None", "0"])


@pytest.mark.parametrize("is_before", [True, False])
def test_run_keeps_the_signal_handler_of_its_host(is_before):
    script = f"""
        async def main():
            async with deploy().connect_async() as client:
                subscription = await client.subscribe("billing", asyncio.sleep)
                stopped = asyncio.Event()
                loop = asyncio.get_running_loop()
                host = lambda *_: loop.call_soon_threadsafe(stopped.set)
                if {is_before}:
                    signal.signal(signal.SIGTERM, host)
                running = asyncio.create_task(subscription.run())
                await subscription.ready()
                if not {is_before}:
                    signal.signal(signal.SIGTERM, host)
                print("waiting")
                await stopped.wait()
            await running
            print(signal.getsignal(signal.SIGTERM) is host)

        asyncio.run(main())
    """
    assert run(script, signal.SIGTERM) == (0, ["True"])


def test_wait_leaves_signals_alone():
    script = """
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
        subscription = deploy().connect().subscribe("billing", print)
        print("waiting")
        subscription.wait()
    """
    assert run(script, signal.SIGTERM) == (7, [])


def test_sigterm_ends_a_program_with_an_ordinary_thread():
    script = f"""
        client = deploy().connect({LINGERING})
        client.send_with("orders", b"", lambda receipt, error: print("stored", receipt.offset))
        threading.Thread(target=threading.Event().wait).start()
        print("waiting")
        while True:
            time.sleep(0.05)
    """
    assert run(script, signal.SIGTERM) == (143, ["stored", "0"])


def test_sigterm_lets_an_async_handler_finish_without_run():
    script = """
        async def main():
            async with deploy().connect_async() as client:

                async def handle(delivery):
                    print("waiting")
                    while not delivery.is_cancelled():
                        await asyncio.sleep(0.01)
                    print("handled")

                await client.send("orders", b"")
                await client.subscribe("billing", handle)
                await asyncio.Future()

        asyncio.run(main())
    """
    assert run(script, signal.SIGTERM) == (143, ["handled"])


@pytest.mark.parametrize("method", ["fork", "forkserver"])
def test_a_child_that_ends_with_os_exit_flushes(method):
    child = f"""
client = deploy().connect({LINGERING})
client.send_with("orders", b"", lambda receipt, error: print("stored", receipt.offset, flush=True))
"""
    script = f"""
        import multiprocessing

        context = multiprocessing.get_context("{method}")
        process = context.Process(target=exec, args=[{PRELUDE + child!r}, {{}}])
        process.start()
        process.join()
        sys.exit(process.exitcode)
    """
    assert run(script) == (0, ["stored", "0"])


def test_os_exit_in_an_async_handler_flushes_and_does_not_wait_for_that_handler():
    script = f"""
        import logging

        logging.basicConfig(stream=sys.stdout, level=logging.ERROR)

        async def main():
            sandbox = deploy()
            producer = sandbox.connect({LINGERING})

            async def handle(_delivery):
                producer.send_with("orders", b"", lambda receipt, error: print("stored", error, flush=True))
                os._exit(3)

            async with sandbox.connect_async() as client:
                await client.send("orders", b"")
                await (await client.subscribe("billing", handle)).wait()

        asyncio.run(main())
    """
    assert run(script) == (3, ["stored", "None"])


@pytest.mark.parametrize(("value", "printed"), [("false", "True"), ("true", "False"), ("never", "refused")])
def test_a_program_can_keep_its_os_exit(value, printed):
    script = f"""
        os.environ["ZMS_WRAP_OS_EXIT"] = "{value}"
        original = os._exit
        try:
            with deploy().connect():
                print(os._exit is original)
        except zms.ConfigError:
            print("refused")
    """
    assert run(script) == (0, [printed])


def test_descendants_of_a_parent_with_only_closed_clients_can_connect():
    script = """
        import queue

        for generation in range(3):
            sandbox = deploy()
            with sandbox.connect() as client:
                deliveries = queue.SimpleQueue()
                client.subscribe("billing", deliveries.put)
                sending = client.send("orders", zms.Message(b""))
                print(isinstance(sending, zms.Pending), isinstance(deliveries.get(), zms.Delivery))
            if os.fork() != 0:
                sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
            try:
                sandbox.connect()
            except zms.ForkError:
                print("refused")
    """
    assert run(script) == (0, ["True", "True", "refused"] * 3)


def test_other_greenlets_run_while_a_subscription_or_a_send_waits():
    script = """
        import gevent

        with deploy().connect(settings={"producer.properties.linger.ms": 1000}) as client:
            handled = threading.Event()
            client.subscribe("billing", lambda _: handled.set()).ready()
            sending = client.send("orders", b"")
            other = gevent.spawn(sending.done)
            sending.result()
            print(other.get(block=False))
            handled.wait()
    """
    assert run(script, before="from gevent import monkey; monkey.patch_all()") == (0, ["False"])


def test_a_patch_of_gevent_after_connect_is_refused():
    script = """
        client = deploy().connect()
        from gevent import monkey

        monkey.patch_thread()
        try:
            client.subscribe("billing", print)
        except RuntimeError as error:
            print("gevent" in str(error))
        import posix

        posix._exit(0)
    """
    assert run(script) == (0, ["True"])
