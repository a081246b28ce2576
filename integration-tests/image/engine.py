"""Calls Docker's client, which `scripts/with-podman` has pointed at a Podman of this process's own."""

import json
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

CHECKOUT = Path(__file__).resolve().parents[2]
PATIENCE_SECONDS = 120
# Docker kills a container so long after it has asked it to stop.
GRACE_SECONDS = 10


def attempt(*words: str | Path, folder: Path | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        words,
        cwd=folder,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        timeout=PATIENCE_SECONDS,
    )


def run(*words: str | Path, folder: Path | None = None) -> str:
    """Returns the output of a program that must succeed."""
    result = attempt(*words, folder=folder)
    assert result.returncode == 0, f"{' '.join(map(str, words))} fails:\n{result.stdout}{result.stderr}"
    return result.stdout


def wait_for(what: str, is_true: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_true():
        assert time.monotonic() < deadline, f"waited {PATIENCE_SECONDS} s in vain for {what}"
        time.sleep(0.25)


def shell(script: str, folder: Path) -> str:
    """Returns the output of a script that must succeed, and meanwhile runs the health checks of new containers."""
    with tempfile.TemporaryFile("w+") as output:
        words = ["bash", "-e", "-o", "pipefail", "-c", script]
        process = subprocess.Popen(words, cwd=folder, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

        def has_ended() -> bool:
            run_health_checks()
            return process.poll() is not None

        try:
            wait_for(script, has_ended)
        finally:
            process.kill()

        output.seek(0)
        said = output.read()

    assert process.returncode == 0, f"{script} fails:\n{said}"
    return said


def run_health_checks() -> None:
    """Podman leaves this to systemd's timers. It records the results, for which Compose waits."""
    # The list fails if a container is removed while Podman makes it.
    starting = attempt("docker", "ps", "--quiet", "--filter", "health=starting")
    for container in starting.stdout.split():
        attempt("podman", "healthcheck", "run", container)


def containers() -> list[str]:
    return run("docker", "ps", "--all", "--quiet").split()


def inspect(container: str) -> Any:
    return json.loads(run("docker", "container", "inspect", container))[0]


def log_of(container: str) -> str:
    result = attempt("docker", "logs", container)
    return result.stdout + result.stderr


def stop_cleanly(container: str) -> None:
    """Checks that a container ends with success before Docker would kill it."""
    run("docker", "stop", "--timeout", str(GRACE_SECONDS), container)
    assert inspect(container)["State"]["ExitCode"] == 0, log_of(container)
