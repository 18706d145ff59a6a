"""A private Kafka for a test, from a seed, a backup, or empty."""

import json
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from decimal import Decimal
from importlib import metadata
from pathlib import Path
from subprocess import PIPE, Popen, run
from typing import IO, Any
from weakref import WeakSet

__all__ = ["Branch", "KboError", "branch", "program"]

# kbo removes the branch when this command ends, which it does with its input, and so with this process.
# A line there names a test that has failed.
_FAILED = 90
_HOLD = (
    ': "${KBO_STATE_DIR:?TMPDIR is not writable}"; printf "%s\\n" "$KBO_BRANCH"; read -r test || exit 0; '
    f'printf %s "$test" > "$KBO_STATE_DIR/kbo-failed-test"; exit {_FAILED}'
)
_inputs: WeakSet[IO[bytes]] = WeakSet()


def _close_inputs() -> None:
    """A forked child would keep the branches of its parent alive."""
    for pipe in _inputs:
        pipe.close()


os.register_at_fork(after_in_child=_close_inputs)


@dataclass(frozen=True)
class Branch:
    """A running Kafka that nobody else uses."""

    bootstrap_servers: str
    state_dir: Path
    """An empty folder for the state of a stream processor. It goes with the branch."""
    _registry: str | None = field(default=None, repr=False)
    _no_registry: str = field(default="", repr=False)
    name: str = ""
    """The name by which the commands of kbo know it."""
    _folder: str = field(default=".", repr=False)
    _failed_tests: list[str] = field(default_factory=list, repr=False, compare=False)

    @property
    def schema_registry_url(self) -> str:
        """The address of the branch's own Schema Registry. If it has none, this raises a `KboError` that says why."""
        if self._registry is None:
            raise KboError(self._no_registry)
        return self._registry

    def written(self, topic: str | None = None) -> list[dict[str, Any]]:
        """Return the committed records that were written since the seed, by topic, partition and offset.

        Each is a line of `kbo cat --decode` without its timestamp.
        """
        lines = self._output("cat", "--new", "--decode").split("\n")
        records = (json.loads(line, parse_float=_number) for line in lines if line)
        return [
            {key: value for key, value in record.items() if key != "timestamp"}
            for record in records
            if topic in (None, record["topic"])
        ]

    def explain(self) -> str:
        """Return the first of those records and the broker's warnings, for the report of a failed test."""
        try:
            return self._output("show").rstrip()
        except KboError as error:
            return str(error)

    def _output(self, command: str, *options: str) -> str:
        arguments = [str(program()), command, self.name, "--quiet", *options]
        ended = run(arguments, cwd=self._folder, capture_output=True, encoding="utf-8", errors="replace", check=False)
        if ended.returncode != 0:
            raise KboError(ended.stderr.strip(), ended.returncode)
        sys.stderr.write(ended.stderr)
        return ended.stdout


def _number(text: str) -> float | Decimal:
    """A float, unless that would lose digits."""
    return float(text) if Decimal(repr(float(text))) == Decimal(text) else Decimal(text)


class KboError(Exception):
    """kbo has failed. The text is its message and its hint."""

    def __init__(self, message: str, exit_code: int | None = None) -> None:
        super().__init__(message)
        self.exit_code = exit_code


def program() -> Path:
    """Return the program that this package has brought, whether or not it is on the path."""
    installed = [Path(file.locate()) for file in metadata.files("kbo") or [] if file.name == "kbo"]
    # `pip install --target` does not put it where its record says.
    for path in [Path(__file__).parent.parent / "bin" / "kbo", *installed]:
        if path.parent.name == "bin" and path.is_file():
            return path.resolve()
    raise KboError("the package kbo has lost its program; install the wheel again")


@contextmanager
def branch(
    seed: str | os.PathLike[str] | None = None,
    *,
    options: Sequence[str] = (),
    cwd: str | os.PathLike[str] | None = None,
) -> Iterator[Branch]:
    """Start a Kafka that serves a seed file, a folder or a named backup, or without a seed an empty one.

    `options` are those of `kbo branch`. kbo looks for the file, a kbo.toml or a Compose project in `cwd`.
    """
    if cwd is not None and not os.path.isdir(cwd):
        raise KboError(f"cannot run kbo in {os.fspath(cwd)}: there is no such folder")
    if seed is None:
        seed = "--empty"
    elif not isinstance(seed, str):
        seed = os.path.join(".", seed)
    command = [str(program()), "branch", seed, "--quiet", *options, "--", "/bin/sh", "-c", _HOLD]
    with (
        tempfile.TemporaryFile("a+", encoding="utf-8", errors="replace") as messages,
        # In a session of its own, a Ctrl-C in the debugger does not reach it.
        Popen(command, cwd=cwd, stdin=PIPE, stdout=PIPE, stderr=messages, start_new_session=True) as process,
    ):
        assert process.stdin is not None
        assert process.stdout is not None
        _inputs.add(process.stdin)
        try:
            line = process.stdout.readline()
        except BaseException:
            # A test's timeout should not have to wait for Kafka's start.
            process.terminate()
            raise
        if line:
            messages.seek(0)
            sys.stderr.write(messages.read())
            messages.seek(0)
            messages.truncate()
            started = _started(json.loads(line), os.path.abspath(cwd or "."))
            try:
                yield started
            except BaseException as error:
                test = next(iter(started._failed_tests), None)
                if _is_failure(error):
                    error.add_note(started.explain())
                    test = os.environ.get("PYTEST_CURRENT_TEST", sys.argv[0]).removesuffix(" (call)")
                with suppress(KboError):
                    _end(process, messages, test)
                raise
            _end(process, messages, next(iter(started._failed_tests), None))
        else:
            _end(process, messages, None)
            raise KboError("kbo has started no branch", 0)


def _is_failure(error: BaseException) -> bool:
    """What `pytest.fail` raises is no `Exception`, and what unittest raises to skip a test is one."""
    name = type(error).__name__
    return name == "Failed" or (isinstance(error, Exception) and name != "SkipTest")


def _started(told: dict[str, Any], folder: str) -> Branch:
    addresses = {endpoint["service"]: endpoint["address"] for endpoint in reversed(told["endpoints"])}
    registry, no_registry = addresses.get("schema_registry"), told.get("no_registry", "")
    return Branch(addresses["kafka"], Path(told["state_dir"]), registry, no_registry, told["name"], folder)


def _end(process: Popen[bytes], messages: IO[str], failed_test: str | None) -> None:
    process.communicate(None if failed_test is None else f"{failed_test}\n".encode(errors="replace"))
    messages.seek(0)
    if process.returncode not in (0, _FAILED):
        raise KboError(messages.read().strip() or f"kbo has ended with {process.returncode}", process.returncode)
    sys.stderr.write(messages.read())
