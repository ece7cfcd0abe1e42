"""Runs scripts in processes of their own."""

import subprocess
import sys
import textwrap

from support import PATIENCE

PRELUDE = """
import asyncio, os, signal, sys, threading, time
import zms, zms.testing

# A shell starts a background job with SIGINT ignored, and children inherit that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

def deploy():
    sandbox = zms.testing.Sandbox("a")
    sandbox.add_topic("orders", 1, "a")
    sandbox.add_group("billing", "orders")
    return sandbox
"""
LINGERING = 'settings={"producer.properties.linger.ms": 5000}'


def run(script, stop_with=None, before=""):
    """Returns the exit code and the words of the output. Sends `stop_with` after the first line."""
    command = [sys.executable, "-u", "-c", before + PRELUDE + textwrap.dedent(script)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            if stop_with is not None:
                assert process.stdout.readline() == "waiting\n"
                process.send_signal(stop_with)
            output, _ = process.communicate(timeout=PATIENCE)
        finally:
            process.kill()
    return process.returncode, output.split()
