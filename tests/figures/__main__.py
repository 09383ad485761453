"""Builds the package, measures its binary, saves the results in docs/figures.json, and writes the
tables and plots of the manual and the READMEs from that file. Needs root and an idle machine."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from . import confirm, machine, pages
from .measure import measure
from .results import Error, Results, load, save
from .stages import PROJECT, stages

NAMES = [stage.name for stage in stages(Path(), False)]


def given_file(text: str) -> Path:
    file = Path(os.environ.get("OLDPWD", ""), text)
    if not file.is_file():
        raise argparse.ArgumentTypeError(f"{file} is not a file")
    return file.resolve()


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="figures.sh", description=__doc__)
    add, flag = parser.add_argument, "store_true"
    add("--package", type=given_file, metavar="TARBALL", help="use this package of the checkout")
    add("--bench", type=given_file, metavar="BINARY", help="use this bench instead of building it")
    add("--resume", action=flag, help="keep the complete stages of the same binary")
    add("--stages", nargs="+", choices=NAMES, help="repeat these stages, and keep the others")
    add("--minutes", type=float, default=60, help="the most time to measure for (default: 60)")
    add("--render", action=flag, help="only write the pages from the saved results")
    add("--short", action=flag, help="a smoke test, which writes to copies of the pages")
    add("--confirm", action=flag, help="repeat the README's ratios for the same --package")
    options = parser.parse_args()
    if options.confirm and (not options.package or options.stages or options.resume):
        parser.error("--confirm needs --package, and excludes --stages and --resume")
    return options


def run(options: argparse.Namespace, root: Path, target: Path, scratch: Path) -> Results:
    machine.require_ready(scratch)
    tarball = options.package or machine.build_package()
    binary = machine.unpack(tarball, scratch / "package")
    results, file = machine.describe(binary), root / pages.RESULTS
    if (options.resume or options.stages) and (saved := load(file)).sha256:
        if saved.sha256 != results.sha256:
            raise Error(
                f"{file} has the results of another binary, from commit {saved.commit}; give its"
                " tarball with --package, or measure everything without --resume and --stages"
            )
        results = saved
    bench = options.bench or machine.build_bench(target)
    logs = target / "figures" / ("short/logs" if options.short else "logs")
    logs.mkdir(parents=True, exist_ok=True)
    complete = [name for name, outcome in results.stages.items() if outcome.complete]
    wanted = options.stages or [name for name in NAMES if name not in complete]
    print(f"measuring {tarball}; logs are in {logs}", flush=True)
    end = time.monotonic() + options.minutes * 60
    for stage in stages(bench, options.short):
        left = end - time.monotonic()
        if stage.name not in wanted:
            continue
        if left < stage.seconds:
            print(f"{stage.name}: not started, as it takes {stage.seconds} s", flush=True)
            continue
        # A stage that hangs must leave time for the others.
        limit = left if options.short else min(left, stage.seconds * 1.5 + 60)
        outcome = measure(stage, binary, scratch / stage.name, logs, limit)
        if outcome.complete or stage.name not in complete:
            results.stages[stage.name] = outcome
            save(results, file)
            pages.write(results, root)
    return results


def copy_pages(root: Path) -> Path:
    (root / "docs").mkdir(parents=True, exist_ok=True)
    for page in pages.PAGES:
        shutil.copy(PROJECT / page, root / page)
    return root


def require_complete(results: Results, names: list[str]) -> None:
    complete = [name for name, outcome in results.stages.items() if outcome.complete]
    if missing := [name for name in names if name not in complete]:
        raise Error(f"incomplete stages: {', '.join(missing)}; --resume repeats them")


def main() -> int:
    options = parse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    root, target = PROJECT, Path(os.environ["CARGO_TARGET_DIR"])
    if options.short:
        root = copy_pages(target / "figures/short")
    if options.confirm:
        first, options.stages = load(root / pages.RESULTS), confirm.STAGES
        require_complete(first, confirm.STAGES)
        root = copy_pages(target / "figures/second")
        # The checksum makes the run reject another binary.
        save(replace(first, stages={}), root / pages.RESULTS)
    if options.render:
        pages.write(load(root / pages.RESULTS), root)
        return 0
    # Finds a mistake in the pages before the time is spent.
    pages.render(Results(), root)
    with tempfile.TemporaryDirectory(prefix="figures-") as scratch:
        results = run(options, root, target, Path(scratch))
    require_complete(results, options.stages or NAMES)
    print(f"wrote {root / pages.RESULTS} and the pages")
    if options.confirm:
        text, is_confirmed = confirm.compare(first, results)
        print(text)
        if not is_confirmed:
            raise Error(f"a ratio differs by more than {confirm.TOLERANCE:.0%}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Error as error:
        sys.exit(f"figures.sh: {error}")
