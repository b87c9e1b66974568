"""How one broker of Kafka is started for tests: small, on loopback, controller and broker in one process (KRaft)."""

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

KAFKA_CLUSTER = "bWV0YXNydi10ZXN0cy0wMQ"  # its id: 16 bytes in base64


def kafka_java(folder: Path) -> tuple[str, ...]:
    """The command that a class of Kafka follows. The simple compiler: it starts in half the processor time."""
    java = shutil.which("java") or "java"
    return (java, "-Xmx256m", "-Xms64m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{folder}/libs/*")


def format_kafka(folder: Path, settings: Path, *more: str) -> None:
    """Make the data folder that these settings name."""
    tool = (*kafka_java(folder), "kafka.tools.StorageTool", "format", "-t", KAFKA_CLUSTER, "-c", str(settings))
    subprocess.run([*tool, *more], check=True, stdout=subprocess.DEVNULL)


def kafka_settings(data: Path, port: int, controller_ports: Sequence[int], number: int = 1) -> str:
    """The text of server.properties of broker `number`, of as many as there are controllers.

    Topics are made by whoever asks for them, as is Kafka's default. A broker is missed after three seconds, not nine.
    One that is alone has a minute: nobody could take its place, and on a busy machine it would miss itself.
    """
    copies = len(controller_ports)
    voters = ",".join(f"{n}@127.0.0.1:{at}" for n, at in enumerate(controller_ports, 1))
    own_topics = "".join(
        f"{topic}.replication.factor={copies}\n{topic}.min.isr={min(2, copies)}\n{topic}.num.partitions=1\n"
        for topic in ("transaction.state.log", "share.coordinator.state.topic")
    )
    return f"""\
process.roles=broker,controller
node.id={number}
broker.rack=site-{number}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_ports[number - 1]}
advertised.listeners=PLAINTEXT://127.0.0.1:{port}
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT
log.dirs={data}
offsets.topic.replication.factor={copies}
offsets.topic.num.partitions=1
{own_topics}broker.session.timeout.ms={3_000 if copies > 1 else 60_000}
broker.heartbeat.interval.ms=500
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
num.network.threads=2
num.io.threads=2
background.threads=1
log.cleaner.threads=1
log.cleaner.dedupe.buffer.size=4194304
"""
