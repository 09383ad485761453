"""The published 5.x SDKs, which speak gRPC: fetching them and building drivers against them."""

from pathlib import Path

from .java import SOURCES, Jars
from .paths import digest
from .process import check, run

NEWEST_JAVA = "5.2.2"


class SdkJars(Jars):
    """The jars that `java/pom-{prefix}{version}.xml` names, with `sources` and Wire.java.

    Call `fetch()`, then `start(main, arguments, work, namesrv="")` or `command(...)`.
    """

    def __init__(
        self, sources: list[Path], version: str = NEWEST_JAVA, prefix: str = "sdk-"
    ) -> None:
        super().__init__(prefix + version)
        self.sources = [SOURCES / "Wire.java", *sources]
        self.classes = self.folder / f"drivers-{digest([self.pom, *self.sources])}"

    def _compile(self, classes: Path) -> None:
        javac = ["javac", "-J-Xmx256m", "-nowarn", "-proc:none", "-encoding", "UTF-8"]
        done = run([*javac, "-cp", f"{self.lib}/*", "-d", classes, *self.sources], seconds=300)
        check(done.returncode == 0, f"javac against {self.version} failed:\n{done.stdout[-4000:]}")
