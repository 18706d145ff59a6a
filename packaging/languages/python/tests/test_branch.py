"""Runs against the installed wheel, with `kbo_seed=seed.tar`."""

import multiprocessing
import os
import subprocess
import sys
import time
from decimal import Decimal
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

import kbo


def topics(kafka):
    command = ["kcat", "-b", kafka.bootstrap_servers, "-L"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_the_seed_is_that_of_the_ini_file(kafka):
    assert "customers" in topics(kafka)


@pytest.mark.kbo(None)
def test_a_marker_wins_over_the_ini_file(kafka):
    assert "customers" not in topics(kafka)


@pytest.mark.kbo(None)
def test_an_empty_branch_has_a_registry(kafka):
    with build_opener(ProxyHandler({})).open(f"{kafka.schema_registry_url}/subjects") as answer:
        assert answer.read() == b"[]"


def test_a_seed_without_schemas_explains_its_lack_of_a_registry(kafka):
    with pytest.raises(kbo.KboError, match="--with-registry"):
        _ = kafka.schema_registry_url


def test_a_branch_goes_with_its_state_although_a_forked_child_lives():
    with kbo.branch(Path("seed.tar")) as kafka:
        assert list(kafka.state_dir.iterdir()) == []
        (kafka.state_dir / "checkpoint").touch()
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[120], daemon=True)
        child.start()
    assert child.is_alive()
    assert not kafka.state_dir.exists()
    assert kafka.bootstrap_servers not in subprocess.check_output([kbo.program(), "branches"], text=True)


def test_an_error_has_the_message_and_the_hint():
    expected = pytest.raises(kbo.KboError, match="(?s)is no host name.*use letters")
    with expected as raised, kbo.branch("seed.tar", options=["--hostname", "a b"]):
        pass
    assert raised.value.exit_code == 2


def test_a_late_warning_follows_an_early_one(capsys):
    with kbo.branch("seed.tar", options=["--publish"]) as kafka:
        assert "without a password" in capsys.readouterr().err
        subprocess.run([kbo.program(), "branches", "remove", kafka.bootstrap_servers], check=True)
    late = capsys.readouterr().err
    assert "removed while it was in use" in late
    assert "\0" not in late


SUITE = """
import subprocess

def write(kafka, text):
    subprocess.run(["kcat", "-b", kafka.bootstrap_servers, "-P", "-t", "orders"], input=text, text=True, check=True)

def test_good(kafka):
    write(kafka, "of-the-" + "good-test")

def test_bad(kafka):
    write(kafka, "of-the-" + "bad-test")
    assert kafka.written() == []
"""


def test_written_has_what_came_after_a_folder(tmp_path):
    (tmp_path / "orders.jsonl").write_text('{"key":"c1","value":"old"}')
    with kbo.branch(tmp_path) as kafka:
        assert kafka.written() == []
        line = 'c2|{"id": 9007199254740993, "sum": 0.1, "rate": 0.12345678901234567890}'
        command = ["kcat", "-b", kafka.bootstrap_servers, "-P", "-t", "orders", "-K|"]
        subprocess.run(command, input=line, text=True, check=True)
        value = {"id": 9007199254740993, "sum": 0.1, "rate": Decimal("0.12345678901234567890")}
        assert kafka.written() == [{"topic": "orders", "partition": 0, "offset": 1, "key": "c2", "value": value}]
        assert kafka.written("others") == []


def test_a_failed_test_shows_its_records_and_only_its_branch_is_kept(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE)
    how = {"cwd": tmp_path, "capture_output": True, "text": True, "env": os.environ | {"KBO_KEEP_FAILED": "1"}}
    report = subprocess.run([sys.executable, "-m", "pytest"], check=False, **how).stdout
    listed = subprocess.run([kbo.program(), "branches"], check=True, **how).stdout
    subprocess.run([kbo.program(), "branches", "remove", "--all"], check=True, **how)
    assert "1 failed, 1 passed" in report
    assert '"value":"of-the-bad-test"' in report
    assert "of-the-good-test" not in report
    assert "test_suite.py::test_bad" in listed
    assert "1 branch of" in listed
