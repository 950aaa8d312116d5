"""Executes the examples of the manual. A `vpl NAME` block is a file, and the output of the other blocks is compared."""

import doctest
import os
import re
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import rarog

CHECKOUT = Path(__file__).parents[2]
PORTS = ["1883", "8700", "8701"]


def run_console(block: str) -> None:
    with ExitStack() as listeners:
        for port in PORTS:
            free = str(listeners.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1])
            block = block.replace(port, free)
            Path("fraud.vpl").write_text(Path("fraud.vpl").read_text().replace(port, free))
    lines = block.splitlines()
    script = "\n".join(line[2:] for line in lines if line.startswith("$ "))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAROG_")}
    environment |= {"HOME": os.getcwd(), "PATH": f"{Path(sys.executable).parent}:{environment['PATH']}"}
    with open("output.txt", "w") as output:
        shell = subprocess.Popen(["bash", "-ec", script], stdout=output, env=environment, start_new_session=True)
    try:
        assert shell.wait(180) == 0
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    assert Path("output.txt").read_text().splitlines() == [line for line in lines if not line.startswith("$ ")]


@pytest.mark.parametrize("page", ["README.md", "docs/guides/python.md", "docs/guides/tuning.md"])
def test_page(page: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MPLBACKEND", "Agg")
    runner = doctest.DocTestRunner(optionflags=doctest.NORMALIZE_WHITESPACE | doctest.ELLIPSIS)
    names: dict[str, object] = {}
    for kind, name, block in re.findall(
        r"^```(\w*) ?(.*?)\n(.*?)^```", (CHECKOUT / page).read_text(), re.DOTALL | re.MULTILINE
    ):
        if kind == "vpl" and name:
            Path(name).write_text(block)
        elif kind == "pycon":
            test = doctest.DocTestParser().get_doctest(block, names, page, page, 0)
            assert runner.run(test, clear_globs=False).failed == 0
            names = test.globs
        elif kind == "console" and page != "README.md":
            run_console(block)
    assert runner.tries > 0
    assert page != "docs/guides/tuning.md" or Path("tuning.png").stat().st_size > 0


def test_docstring() -> None:
    assert doctest.testmod(rarog) == (0, 2)
