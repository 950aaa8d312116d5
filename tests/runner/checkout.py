#!/usr/bin/env python3
"""Lets several checkouts share one build directory.

checkout.py claim          before Cargo builds this checkout, if another one was built last
checkout.py mirror FOLDER  copies this checkout to a folder that only CI uses, and claims the build directory for it

Cargo rebuilds a crate if one of its files is newer than the last build, whichever checkout that was made from.
Invariant: a file is older than a build only if the build has seen its content.
"""

import filecmp
import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def files(root: Path) -> set[Path]:
    found: set[Path] = set()
    for folder, folders, names in os.walk(root):
        folders[:] = [name for name in folders if name != ".git" and not Path(folder, name, "CACHEDIR.TAG").exists()]
        found.update(Path(folder, name).relative_to(root) for name in names)
    return found


def is_same(one: Path, other: Path) -> bool:
    return one.is_file() and other.is_file() and filecmp.cmp(one, other, shallow=False)


def claim(root: Path, *, may_backdate: bool) -> None:
    """Backdating is only safe in a folder that no other build directory knows."""
    record = Path(os.environ["CARGO_TARGET_DIR"], "checkout")
    previous = Path(record.read_text().removesuffix("\n")) if record.exists() else None
    if previous == root:
        return
    has_builds = any(record.parent.glob("*/build"))
    for name in files(root) if has_builds else []:
        path = root / name
        if path.is_symlink():
            continue
        if previous is None or not is_same(path, previous / name):
            os.utime(path)
            continue
        time = (previous / name).stat().st_mtime_ns
        if may_backdate or time > path.stat().st_mtime_ns:
            os.utime(path, ns=(time, time))
    record.parent.mkdir(parents=True, exist_ok=True)
    record.write_text(f"{root}\n")


def mirror(folder: Path) -> None:
    """Unchanged files keep their times. The folder is fixed because rustc's incremental cache depends on it."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout.split(b"\0")
    wanted = {name for name in map(Path, map(os.fsdecode, listed)) if (ROOT / name).is_file()}
    for name in files(folder) - wanted:
        (folder / name).unlink()
    for parent, folders, _ in os.walk(folder, topdown=False):
        for path in (Path(parent, name) for name in folders):
            if not any(path.iterdir()):
                path.rmdir()
    for name in wanted:
        if not is_same(ROOT / name, folder / name):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(ROOT / name, folder / name)
        shutil.copymode(ROOT / name, folder / name)
    claim(folder, may_backdate=True)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["claim"]:
            claim(ROOT, may_backdate=False)
        case ["mirror", destination]:
            mirror(Path(destination).resolve())
        case _:
            sys.exit(__doc__)
