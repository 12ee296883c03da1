"""Keeps the files in the arguments in the page cache as huge pages, until standard input is closed.

A file may appear later, or be replaced. On a kernel without huge pages for files, this has no effect.
"""

import contextlib
import mmap
import os
import select
import sys

HUGE_PAGE = 2 << 20
PAUSE_SECONDS = 2


def map_anew(path: str) -> mmap.mmap:
    with open(path, "rb") as file:
        # Small pages that are cached already would stay small.
        os.fdatasync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        memory = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
    memory.madvise(mmap.MADV_HUGEPAGE)
    return memory


def main() -> None:
    mapped: dict[str, tuple[int, mmap.mmap]] = {}
    while True:
        for path in sys.argv[1:]:
            with contextlib.suppress(OSError):
                inode = os.stat(path).st_ino
                if path not in mapped or mapped[path][0] != inode:
                    mapped[path] = (inode, map_anew(path))
                # A read of one byte marks its page as used.
                _ = mapped[path][1][::HUGE_PAGE]
        if select.select([sys.stdin], [], [], PAUSE_SECONDS)[0]:
            return


if __name__ == "__main__":
    main()
