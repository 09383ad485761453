"""The published Java artifacts: fetching them, compiling our drivers against them, running both."""

import os
import re
import shutil
import zlib
from pathlib import Path

from . import resident
from .paths import CACHE, COMPAT, JAVA_VERSIONS, cached, digest
from .process import Child, Failure, check, run

SOURCES = COMPAT / "java"
# The version of the Spring Boot starter. It brings a client with it, but not the tools that some drivers need.
SPRING = "spring-2.3.6"

# A handful of small JVMs share two cores with the cluster under test: start fast, stay small.
FAST_START = ("-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Xshare:auto")
SMALL_HEAP = ("-Xms96m", "-Xmx160m", *FAST_START)
# JDK internals that the 4.x and 5.x servers and clients use, and that a JDK newer than the one they were built for keeps
# closed.
OPENED = (
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
    "--add-opens=java.base/jdk.internal.ref=ALL-UNNAMED",
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
    "--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED",
)

# Without it the 5.x classes configure themselves from whichever server's jar comes first, and say so at length.
LOGBACK = """<configuration>
  <appender name="FILE" class="org.apache.rocketmq.logging.ch.qos.logback.core.FileAppender">
    <file>{home}/logs/client.log</file>
    <encoder><pattern>%d %level %logger - %msg%n</pattern></encoder>
  </appender>
  <root level="WARN"><appender-ref ref="FILE"/></root>
</configuration>
"""
# The 4.x mqadmin reads its own file, from ROCKETMQ_HOME, and does not start without it.
TOOLS_LOGBACK = '<configuration><root level="OFF"/></configuration>\n'


class Jars:
    """One fetched version: its class path and how to run classes of it."""

    def __init__(self, version: str):
        self.version = version
        self.folder = CACHE / "java" / version
        self.pom = SOURCES / f"pom-{version}.xml"
        self.lib = self.folder / f"lib-{digest([self.pom])}"
        # Beside the drivers for all versions there are some for what only one has.
        self.common, self.own = (
            sorted(path for root in (SOURCES, SOURCES / "differential") for path in (root / folder).glob("*.java"))
            for folder in (".", version)
        )
        self.classes = self.folder / f"drivers-{digest([self.pom, *self.common, *self.own])}"

    def fetch(self) -> None:
        """Fetches by Maven into the cache once per pom, and compiles the drivers when they changed."""
        cached(self.lib, self._copy_jars)
        cached(self.classes, self._compile)

    def _copy_jars(self, lib: Path) -> None:
        print(f"fetching the published RocketMQ {self.version} jars into {self.lib}", flush=True)
        goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={lib}"]
        # The optimizing compiler costs such a short run more than it saves.
        briefly = {"MAVEN_OPTS": f"-XX:TieredStopAtLevel=1 {os.environ.get('MAVEN_OPTS', '')}"}
        done = run(["mvn", "-B", "-q", "-f", self.pom, *goal], seconds=1200, env=briefly)
        if done.returncode != 0:
            raise Failure(f"mvn could not fetch RocketMQ {self.version}:\n{done.stdout[-2000:]}")

    def _compile(self, classes: Path) -> None:
        sources = self.own if self.version == SPRING else self.common + self.own
        command = ["javac", "-J-Xmx256m", "-J-XX:TieredStopAtLevel=1", "-nowarn", "-encoding", "UTF-8", "-cp", f"{self.lib}/*", "-sourcepath", SOURCES]
        done = run([*command, "-d", classes, *sources], seconds=300)
        if done.returncode != 0:
            raise Failure(f"javac against RocketMQ {self.version} failed:\n{done.stdout[-4000:]}")

    def _archive(self) -> Path:
        # A JVM accepts only an archive of its own build, for jars with the same path and time.
        inputs = [(path, path.stat().st_mtime) for path in (Path(shutil.which("java")).resolve(), self.lib)]
        return self.folder / f"classes-{zlib.crc32(str(inputs).encode()):08x}.jsa"

    def archive_classes(self, namesrv: str) -> None:
        """Caches a CDS archive of the classes that clients load: it saves a third of each start."""

        def dump(archive: Path) -> None:
            loaded = archive.with_suffix(".list")
            topic = f"compat-{archive.stem}"
            arguments = ["--topic", topic, "--group", topic, "--bodies", "0"]
            record = (*SMALL_HEAP, f"-XX:DumpLoadedClassList={loaded}")
            files = (f"-XX:SharedClassListFile={loaded}", f"-XX:SharedArchiveFile={archive}")
            for command in (
                self.command("Delay", arguments, archive.parent, namesrv, record),
                ["java", *FAST_START, "-Xmx512m", "-Xshare:dump", *files, "-cp", f"{self.lib}/*"],
            ):
                done = run(command, seconds=300)
                check(done.returncode == 0, f"no CDS archive for {self.version}:\n{done.stdout[-2000:]}")

        cached(self._archive(), dump)

    def command(self, main: str, arguments: list, home: Path, namesrv: str | None, options: tuple = SMALL_HEAP) -> list:
        """A java command line for `main`, a client when it has a nameserver; everything it writes goes below `home`."""
        home.mkdir(parents=True, exist_ok=True)
        properties = [f"-Duser.home={home}"]
        if namesrv:
            logback = home / "logback.xml"
            logback.write_text(LOGBACK.format(home=home), encoding="utf-8")
            tools_logback = home / "tools-logback.xml"
            tools_logback.write_text(TOOLS_LOGBACK, encoding="utf-8")
            properties += [
                f"-Drocketmq.namesrv.addr={namesrv}",
                f"-Drmq.logback.configurationFile={logback}",
                f"-Dlogback.configurationFile={tools_logback}",
                f"-Drocketmq.client.logRoot={home}/logs",
                "-Drocketmq.client.logLevel=WARN",
            ]
        classpath = f"{self.lib}/*:{self.classes}"
        if self._archive().exists():
            properties.append(f"-XX:SharedArchiveFile={self._archive()}")
        return ["java", *options, *OPENED, *properties, "-cp", classpath, main, *arguments]

    def start(self, main: str, arguments: list, work: Path, namesrv: str, name: str | None = None) -> Child:
        """Starts `main` as a child that logs below `work`."""
        name = name or main.rpartition(".")[2]
        home, log = work / f"{name}.home", work / f"{name}.log"
        if main in resident.DRIVERS:
            words = [namesrv, main, *arguments]
            return resident.Driver(name, words, log, self.version, lambda: self.command("Warm", ["Resident"], home, namesrv))
        return Child(name, self.command(main, arguments, home, namesrv), log)

    def mqadmin(self, work: Path, namesrv: str, options: tuple[str, ...] = ()) -> "MqAdmin":
        """The published mqadmin, ready to be called. `options` are for its JVM."""
        return MqAdmin(self, work, namesrv, options)


class MqAdmin:
    """The published mqadmin; call it with a command and its options to get what it prints."""

    def __init__(self, jars: Jars, work: Path, namesrv: str, options: tuple[str, ...]):
        home = work / "mqadmin.home"
        (home / "conf").mkdir(parents=True, exist_ok=True)
        (home / "conf" / "logback_tools.xml").write_text(TOOLS_LOGBACK, encoding="utf-8")
        # Read for each command.
        self.tools_file = home / "conf" / "tools.yml"
        self.tools_file.write_text("", encoding="utf-8")
        command = jars.command("Warm", ["Admin"], home, namesrv, (*SMALL_HEAP, *options, f"-Drocketmq.home.dir={home}"))
        self._child = Child("mqadmin", command, work / "mqadmin.log", env={"ROCKETMQ_HOME": str(home)})
        self._namesrv = namesrv
        self._calls = 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._child.kill()

    def __call__(self, *words: str) -> str:
        """Runs one command and returns what it printed, without the lines of the JVM and its loggers."""
        self._child.write("\t".join([*words, "-n", self._namesrv]))
        self._calls += 1
        self._child.wait_for(lambda child: len(child.of("end")) >= self._calls, 60, f"mqadmin {words[0]} to end")
        runs = re.split(r"^@end$", self._child.log.read_text(encoding="utf-8"), flags=re.M)
        noise = ("RocketMQLog:WARN", "SLF4J", "log4j:", "WARNING:", "OpenJDK", "Picked up")
        return "\n".join(line for line in runs[self._calls - 1].splitlines() if not line.startswith(noise)).strip()


def all_versions() -> list[Jars]:
    """The versions under test; RAFTMQ_JAVA_VERSIONS (blank-separated) narrows them."""
    wanted = os.environ.get("RAFTMQ_JAVA_VERSIONS", "").split() or JAVA_VERSIONS
    return [Jars(version) for version in wanted]
