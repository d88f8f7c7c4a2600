"""Runs a command under a filter of system calls, as systemd 239 does.

    python filtered.py ENOSYS COMMAND...    a call that the filter does not know fails
    python filtered.py "" COMMAND...        it kills the calling thread

That version knows no call that Linux got after 5.0; they have the numbers from 424 on.
This machine's C library needs some of them, so the killing filter stops only io_uring.
"""

import ctypes
import errno
import os
import struct
import sys

FIRST_NEW_CALL, IO_URING = 424, range(425, 428)
LOAD_NUMBER, IF_AT_LEAST, RETURN = 0x20, 0x35, 0x06
KILL_THREAD, FAIL, ALLOW = 0, 0x0005_0000, 0x7FFF_0000
SET_NO_NEW_PRIVILEGES, SET_SECCOMP, MODE_FILTER = 38, 22, 2


def install(error_name: str) -> None:
    refused = range(FIRST_NEW_CALL, 2**32 - 1) if error_name else IO_URING
    refusal = FAIL | getattr(errno, error_name) if error_name else KILL_THREAD
    # The operation, how many steps to skip if true and if false, and the operand.
    steps = (
        (LOAD_NUMBER, 0, 0, 0),
        (IF_AT_LEAST, 0, 2, refused.start),
        (IF_AT_LEAST, 1, 0, refused.stop),
        (RETURN, 0, 0, refusal),
        (RETURN, 0, 0, ALLOW),
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *s) for s in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    one, none = ctypes.c_ulong(1), ctypes.c_ulong(0)
    if prctl(SET_NO_NEW_PRIVILEGES, one, none, none, none) or prctl(
        SET_SECCOMP, ctypes.c_ulong(MODE_FILTER), program
    ):
        raise OSError(ctypes.get_errno(), "the filter cannot be installed")


if __name__ == "__main__":
    install(sys.argv[1])
    os.execv(sys.argv[2], sys.argv[2:])
