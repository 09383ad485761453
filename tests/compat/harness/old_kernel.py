"""Starts programs with only the system calls of Linux 3.10. Newer flags of those still work."""

import ctypes
import errno
import platform
import struct
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from .process import check

# The number of finit_module, the last call that Linux 3.10 has.
LAST_CALL = {"x86_64": 313, "aarch64": 273}
LOAD, IF_GREATER, RETURN = 0x20, 0x25, 0x06
FAIL, ALLOW = 0x0005_0000, 0x7FFF_0000
SET_NO_NEW_PRIVS, SET_SECCOMP, MODE_FILTER = 38, 22, 2


def _restrict_thread() -> None:
    instructions = [
        (LOAD, 0, 0, 0),
        (IF_GREATER, 0, 1, LAST_CALL[platform.machine()]),
        (RETURN, 0, 0, FAIL | errno.ENOSYS),
        (RETURN, 0, 0, ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    failed = prctl(SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(SET_SECCOMP, MODE_FILTER, program)
    check(not failed, f"seccomp failed with error {ctypes.get_errno()}")


def on_old_kernel(action: Callable[[], object]) -> None:
    """Runs `action` on a thread of its own, whose seccomp filter its child processes inherit."""
    with ThreadPoolExecutor(1) as thread:
        thread.submit(_restrict_thread).result()
        thread.submit(action).result()
