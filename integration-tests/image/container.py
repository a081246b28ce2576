"""Runs single containers, each with the mounts, variables and command that a test gives it."""

import secrets
import shlex
import tempfile
from dataclasses import dataclass, field, replace
from pathlib import Path

from engine import attempt, log_of, run, stop_cleanly

CREATE = "kafka-topics --bootstrap-server localhost:9092 --create --topic orders"
FIND = "kafka-topics --bootstrap-server localhost:9092 --list | grep -x orders"

# The settings of a node whose listener USERS demands a login.
SECURED_NODE = r"""process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9093
controller.listener.names=CONTROLLER
listeners=USERS://localhost:9092,CONTROLLER://localhost:9093
inter.broker.listener.name=USERS
listener.security.protocol.map=CONTROLLER:PLAINTEXT,\
    USERS:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.users.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username="ada" password="pw" user_ada="pw";
"""


@dataclass(frozen=True)
class Host:
    """Makes new files and folders to mount, in which any user may write."""

    parent: Path

    def folder(self) -> Path:
        folder = Path(tempfile.mkdtemp(dir=self.parent))
        folder.chmod(0o777)
        return folder

    def file(self, text: str, encoding: str = "utf-8") -> Path:
        file = self.folder() / "file"
        file.write_bytes(text.encode(encoding))
        file.chmod(0o666)
        return file


def anonymous_volume() -> dict[str, str]:
    """The volume that the image asks for, with a name like those of engines, which a later container can take over."""
    return {"/data": f"{secrets.token_hex(32)}:/data"}


@dataclass(frozen=True)
class Container:
    """Each run is a new container that has only loopback. Runs of this and of derived values share their volumes."""

    # The value of --volume for each path in the container.
    mounts: dict[str, str] = field(default_factory=anonymous_volume)
    variables: dict[str, str] = field(default_factory=dict)
    words: tuple[str, ...] = ()
    options: tuple[str, ...] = ()

    def mount(self, path: str, source: Path, mode: str = "rw") -> "Container":
        return replace(self, mounts={**self.mounts, path: f"{source}:{path}:{mode}"})

    def set(self, **variables: str) -> "Container":
        return replace(self, variables={**self.variables, **variables})

    def command(self, line: str) -> "Container":
        return replace(self, words=tuple(shlex.split(line)))

    def script(self, text: str) -> "Container":
        return replace(self, words=("bash", "-c", text))

    def serves(self, script: str) -> str:
        """Checks that a node starts, that a script succeeds beside it, and that it stops cleanly. Returns the log."""
        container = run("docker", "run", "--detach", *self.arguments()).strip()
        when_listening = f"until nc -z localhost 9092; do sleep 0.05; done\n{script}"
        run("docker", "exec", container, "bash", "-c", when_listening)

        stop_cleanly(container)
        return log_of(container)

    def refuses(self, reason: str) -> None:
        """Checks that no node starts, and that the log gives the reason."""
        result = attempt("docker", "run", *self.arguments())
        assert result.returncode != 0
        assert reason in result.stderr

    def arguments(self) -> list[str]:
        mounts = [f"--volume={mount}" for mount in self.mounts.values()]
        variables = [f"--env={name}={value}" for name, value in self.variables.items()]
        return ["--network=none", *mounts, *variables, *self.options, "dohle", *self.words]


def certs(host: Host, names: dict[str, str]) -> tuple[Path, str]:
    """Returns a folder with the files of `dohle certificates` under other names, and their password."""
    made = host.folder()
    command = Container().mount("/made", made).command("certificates --node localhost --out /made/all")
    run("docker", "run", *command.arguments())

    folder = host.folder()
    for own, name in names.items():
        (folder / name).write_bytes((made / "all/localhost" / own).read_bytes())

    settings = (made / "all/localhost/tls.properties").read_text()
    return folder, settings.split("ssl.keystore.password=")[1].splitlines()[0]
