"""A private Kafka for a test, from a seed file, a backup, or empty."""

import json
import os
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path
from subprocess import PIPE, Popen
from typing import IO
from weakref import WeakSet

__all__ = ["Branch", "KboError", "branch", "program"]

# kbo removes the branch when this command ends, which it does with its input, and so with this process.
_HOLD = ': "${KBO_STATE_DIR:?TMPDIR is not writable}"; printf "%s\\n" "$KBO_BRANCH"; read -r _ || true'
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

    @property
    def schema_registry_url(self) -> str:
        """The address of the branch's own Schema Registry. If it has none, this raises a `KboError` that says why."""
        if self._registry is None:
            raise KboError(self._no_registry)
        return self._registry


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
    """Start a Kafka that serves a seed file or a named backup, or without a seed an empty one.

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
            told = json.loads(line)
            addresses = {endpoint["service"]: endpoint["address"] for endpoint in reversed(told["endpoints"])}
            registry = addresses.get("schema_registry")
            yield Branch(addresses["kafka"], Path(told["state_dir"]), registry, told.get("no_registry", ""))
        process.stdin.close()
        process.wait()
        messages.seek(0)
        if process.returncode != 0 or not line:
            raise KboError(messages.read().strip() or f"kbo has ended with {process.returncode}", process.returncode)
        sys.stderr.write(messages.read())
