"""Runs the examples of the manual."""

import os
import re
import signal
import threading
from pathlib import Path

import pytest
from support import eventually

import zms

PAGE = Path(__file__).parents[3] / "docs/python.md"
EXAMPLES = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)


@pytest.mark.parametrize("example", EXAMPLES, ids=range(len(EXAMPLES)))
def test_an_example_runs(example, sandbox, monkeypatch):
    sandbox.add_topic("dlq.billing", 1, "a")
    monkeypatch.setattr(zms, "connect", lambda _=None, **options: sandbox.connect(**options))
    monkeypatch.setattr(zms, "connect_async", lambda _=None, **options: sandbox.connect_async(**options))
    printed = []

    def press_ctrl_c():
        eventually(lambda: "billed" in printed and signal.getsignal(signal.SIGINT).__name__ == "_stop")
        os.kill(os.getpid(), signal.SIGINT)

    if ".run()" in example:
        threading.Thread(target=press_ctrl_c, daemon=True).start()
    names = {"__name__": "__main__", "print": lambda *words: printed.extend(words)}
    exec(example, names)
    tests = [function() for name, function in names.items() if name.startswith("test_")]
    assert printed or tests
