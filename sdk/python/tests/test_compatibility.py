"""The released interface. Removals and changes fail these tests, and optional additions do not."""

import inspect
import typing
from pathlib import Path

import zms
import zms.testing
from zms._options import ConnectOptions, SubscribeOptions

FIXTURES = Path(__file__).parents[3] / "integration-tests/tests/fixtures"
RELEASES = ["0.1.2", "0.1.3"]
PROTOCOLS = {"__enter__", "__exit__", "__aenter__", "__aexit__", "__await__"}


def test_the_released_interface_is_kept():
    # A fixture has only the lines that its release added or changed.
    lines = [line for it in RELEASES for line in (FIXTURES / it / "python.txt").read_text().splitlines()]
    released = {name: set(properties) for name, *properties in map(str.split, lines)}
    current = dict(describe_package())
    assert released.keys() - current.keys() == set(), "these were removed"
    changed = {name: lost for name, properties in released.items() if (lost := properties - current[name])}
    assert changed == {}, "these have lost a property"

    added_parameters = [name for name in current.keys() - released.keys() if name.endswith(")")]
    for name in added_parameters:
        assert "optional" in current[name] or name.partition("(")[0] not in released, f"{name} is required"


def describe_package():
    """Yields each public name, parameter and option with the properties that programs rely on."""
    for module in (zms, zms.testing):
        for name in module.__all__:
            yield from describe(f"{module.__name__}.{name}", getattr(module, name))
    for options in (ConnectOptions, SubscribeOptions):
        for name, hint in typing.get_type_hints(options).items():
            literals = [
                it for it in (hint, *typing.get_args(hint)) if typing.get_origin(it) is typing.Literal
            ]
            values = [value for literal in literals for value in typing.get_args(literal)]
            yield f"{options.__name__}.{name}", {f"={value}" for value in values}


def describe(path, item):
    if inspect.isclass(item) and not typing.is_typeddict(item):
        yield from describe_class(path, item)
    elif inspect.isroutine(item):
        yield path, {"coroutine" if inspect.iscoroutinefunction(item) else "function"}
        yield from describe_parameters(path, item)
    else:
        yield path, {"attribute"}


def describe_class(path, item):
    yield path, {"class", *(f"<{base.__name__}" for base in item.__mro__[1:-1])}
    # Programs get the other classes from the client, or raise them with any arguments.
    if item in (zms.Delivery, zms.Message, zms.Receipt, zms.RetryAfter, zms.testing.Sandbox):
        yield from describe_parameters(path, item)
    for name in dir(item):
        if name in PROTOCOLS:
            yield f"{path}.{name}", set()
        elif not name.startswith("_") and not hasattr(Exception, name):
            yield from describe(f"{path}.{name}", getattr(item, name))


def describe_parameters(path, function):
    parameters = [it for it in inspect.signature(function).parameters.values() if it.name != "self"]
    for position, it in enumerate(parameters, 1):
        properties = set()
        if it.kind in (it.POSITIONAL_ONLY, it.POSITIONAL_OR_KEYWORD, it.VAR_POSITIONAL):
            properties.add(f"#{position}")
        if it.kind in (it.POSITIONAL_OR_KEYWORD, it.KEYWORD_ONLY, it.VAR_KEYWORD):
            properties.add("keyword")
        if it.kind in (it.VAR_POSITIONAL, it.VAR_KEYWORD):
            properties |= {"optional", "repeatable"}
        if it.default is not it.empty:
            properties |= {"optional", f"={it.default!r}"}
        yield f"{path}({it.name})", properties
