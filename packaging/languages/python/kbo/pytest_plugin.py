"""The fixture `kafka`. pytest loads this module by itself."""

from collections.abc import Generator, Iterator

import pytest

from . import Branch, branch


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("kbo_seed", "seed file, folder or name of a backup for the fixture `kafka` (default: an empty Kafka)")
    parser.addini("kbo_options", "options of `kbo branch` for the fixture `kafka`", type="args")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "kbo(seed, options=()): what the fixture `kafka` serves; None for nothing")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Let each branch among the fixtures of a failed test say what it has seen."""
    report = yield
    if report.failed and report.when != "teardown":
        fixtures = getattr(item, "funcargs", None) or {}
        for started in {value for value in fixtures.values() if isinstance(value, Branch)}:
            started._failed_tests.append(item.nodeid)
            # A section of the traceback is in JUnit's XML too, and shows whatever is captured.
            if add_section := getattr(report.longrepr, "addsection", None):
                add_section("Kafka", started.explain())
            else:
                report.sections.append(("Kafka", started.explain()))
    return report


@pytest.fixture
def kafka(request: pytest.FixtureRequest) -> Iterator[Branch]:
    """A Kafka that only this test uses. Its seed is that of the closest marker `kbo`, or else `kbo_seed`."""
    config = request.config
    seed = config.getini("kbo_seed") or None
    arguments = {"seed": seed, "options": config.getini("kbo_options"), "cwd": config.rootpath}
    for marker in reversed(list(request.node.iter_markers("kbo"))):
        arguments.update(marker.kwargs)
        if marker.args:
            (arguments["seed"],) = marker.args
    with branch(**arguments) as started:
        yield started
