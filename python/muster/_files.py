"""Reads the files that travel with requests, and writes those of results."""

import base64
import json
import os
import stat
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath

from muster._connection import REQUEST_BYTES_MAX
from muster._errors import Error, Json
from muster._local import find_program

StrPath = str | os.PathLike[str]


def remote_path(path: StrPath) -> str:
    """The absolute path by which a controller knows a file of this machine."""
    return "/" + "/".join(Path(os.path.abspath(path)).parts[1:])


def attach(paths: Iterable[tuple[Path, str]], keeps_links: bool = False) -> list[Json]:
    """Each file or folder under its name in the request. Links inside folders are followed, or kept as by a copy."""
    files, size = [], 0
    try:
        entries = (found for top, name in paths for found in _walk(top, name, top.stat(), keeps_links))
        for path, name, status in entries:
            if not stat.S_ISREG(status.st_mode):
                target = os.fsencode(os.readlink(path)) if stat.S_ISLNK(status.st_mode) else b""
                files.append({"path": name, "content": base64.b64encode(target).decode(), "mode": status.st_mode})
                continue
            size += status.st_size
            if size * 4 // 3 > REQUEST_BYTES_MAX:
                message = f"the files are too large for a request of {REQUEST_BYTES_MAX >> 20} MiB"
                raise Error("too_large", message, "use `muster copy`, which has no limit")
            content = base64.b64encode(path.read_bytes()).decode()
            files.append({"path": name, "content": content, "mode": stat.S_IMODE(status.st_mode)})
    except OSError as error:
        raise Error("usage", f"cannot read {error.filename}: {error.strerror}", "check the path") from error
    return files


def _walk(
    path: Path, name: str, status: os.stat_result, keeps_links: bool
) -> Iterator[tuple[Path, str, os.stat_result]]:
    if stat.S_ISDIR(status.st_mode):
        entries = sorted(path.iterdir())
        for inner in entries:
            yield from _walk(inner, f"{name}/{inner.name}", inner.stat(follow_symlinks=not keeps_links), keeps_links)
        if keeps_links and not entries:
            yield path, name, status
    elif stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
        yield path, name, status


def of_cluster_file(file: StrPath, others: Iterable[StrPath], source: Json, with_secrets: bool) -> list[Json]:
    """The file and `others`; if the program is installed, also what the file refers to, and its secrets."""
    files = attach((Path(path), remote_path(path)) for path in [file, *others])
    program = find_program()
    if program is None:
        return files
    words = [f"--{name}={source[name]}" for name in ["name", "provider", "image"] if source[name]]
    words += [f"--profile={profile}" for profile in source["profiles"]] + (["--secrets"] if with_secrets else [])
    # In another folder, so that no `cluster.yaml` of the current one is sent along.
    listed = subprocess.run([program, "list-uploads", *words, os.path.abspath(file)], capture_output=True, cwd="/")
    if listed.returncode != 0:
        raise Error("usage", f"cannot read {file}: {listed.stderr.decode(errors='replace').strip()}")
    return list({found["path"]: found for found in [*files, *json.loads(listed.stdout)]}.values())


def write(files: Iterable[Json], folder: Path) -> None:
    """Each file appears complete or not at all."""
    for file in files:
        name = PurePosixPath(file["path"])
        if name.is_absolute() or ".." in name.parts or (os.sep != "/" and set("\\:") & set(file["path"])):
            raise Error("format", f"the controller has sent a file that is not below the target: {name}")
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        partial = path.with_name(f".{path.name}.{os.getpid()}.partial")
        partial.touch(0o600)
        partial.write_bytes(base64.b64decode(file["content"]))
        partial.chmod(stat.S_IMODE(path.stat().st_mode) if path.exists() else file["mode"] & 0o777)
        partial.replace(path)
