"""Makes Python on Linux behave as on macOS, if this folder is in PYTHONPATH.

It imitates the platform's name, the names that the standard library lacks there, and
some rules for files and sockets. The comments name their sources in XNU, the kernel.

It reaches only calls that go through Python, so not the connections of uvloop and gRPC.
It does not imitate kqueue, APFS, the numbers and texts of errors, TCP's buffers and
timing, the real resolver, or other programs such as bash and openssl.
"""

import _socket
import errno
import fcntl
import importlib
import os
import re
import selectors
import socket
import sys
import sysconfig
import termios
import weakref
from contextlib import suppress
from types import SimpleNamespace

MISSING_NAMES = {
    "fcntl": "F_[GS]ET(SIG|LEASE|PIPE_SZ)|F_NOTIFY|F_.*SEAL.*|DN_.*",
    "os": "posix_fa.*|POSIX_FADV_.*|fdatasync|pipe2|splice|copy_file_range|getrandom"
    "|sched_(?!yield|get_priority).*|SCHED_(BATCH|IDLE)|.*xattr|[gs]etres[ug]id"
    "|(pid|mem|event|timer)fd.*|unshare|setns|O_(PATH|TMPFILE|DIRECT|NOATIME)"
    "|waitid",  # macOS has waitid only from Python 3.13 on.
    "resource": "prlimit|RUSAGE_THREAD|RLIMIT_(MSGQUEUE|NICE|RT.*|SIGPENDING)",
    "select": "epoll|EPOLL.*|POLLRDHUP",
    "signal": "SIG(RTM..|PWR|POLL|CLD|STKFLT)|sig(waitinfo|timedwait)|pidfd.*",
    "socket": "AF_(NETLINK|PACKET)|SOCK_(CLOEXEC|NONBLOCK)|MSG_(MORE|ERRQUEUE)"
    "|SO_(PEERCRED|PASSCRED|MARK|PRIORITY|DOMAIN|PROTOCOL)|IP_BIND_ADDRESS_NO_PORT"
    "|TCP_(INFO|KEEPIDLE|USER_TIMEOUT|CORK|QUICKACK|DEFER_ACCEPT|SYNCNT|CONGESTION)",
    "time": "CLOCK_(BOOTTIME|TAI)|pthread_getcpuclockid",
}
MISSING_FILES = re.compile(r"/(proc|sys|run|dev/full|dev/shm)(/|$)")
MAX_SOCKET_PATH_BYTES = 103
SOCKET_PAIR_BUFFER_BYTES = 8_192
F_FULLFSYNC = 51
LINUX_TCP_INFO, LINUX_TCP_CLOSE = socket.TCP_INFO, b"\x07"
LINUX_IP_PKTINFO = 8


def error(number, *path):
    return OSError(number, os.strerror(number), *path)


def replaces(owner, *names):
    """Put the function in place of these. Its first argument is the original."""

    def replace(function):
        def wrap(original):
            return lambda *given, **options: function(original, *given, **options)

        for name in names:
            setattr(owner, name, wrap(getattr(owner, name)))

    return replace


# -- the standard library

sysconfig.get_config_vars()  # The name of their file contains the real platform.
sys.platform = "darwin"
sys.modules["_scproxy"] = SimpleNamespace(
    _get_proxies=dict, _get_proxy_settings=lambda: {"exclude_simple": False}
)
socket.TCP_KEEPALIVE, socket.IP_PKTINFO = socket.TCP_KEEPIDLE, LINUX_IP_PKTINFO
socket.SOMAXCONN = 128
fcntl.F_FULLFSYNC = F_FULLFSYNC
if hasattr(os, "process_cpu_count"):  # On Linux it needs sched_getaffinity.
    os.process_cpu_count = os.cpu_count
selectors.DefaultSelector = selectors.PollSelector
for module_name, pattern in MISSING_NAMES.items():
    module = importlib.import_module(module_name)
    for missing in filter(re.compile(pattern).fullmatch, dir(module)):
        delattr(module, missing)


@replaces(fcntl, "fcntl")
def _fcntl(original, file, command, *rest):
    return os.fsync(file) if command == F_FULLFSYNC else original(file, command, *rest)


# -- files


def hide_missing(path):
    if not isinstance(path, int) and MISSING_FILES.match(os.fsdecode(path or "")):
        raise error(errno.ENOENT, path)


def check_new_name(path):
    """APFS takes only UTF-8, and names that differ only in case mean the same file."""
    folder, name = os.path.split(os.fsdecode(path))
    if re.search("[\udc80-\udcff]", name):
        raise error(errno.EILSEQ, path)
    with suppress(OSError):
        others = {one.lower() for one in os.listdir(folder or ".") if one != name}
        assert name.lower() not in others, f"{path} exists in another case"


def audit(event, arguments):
    if event in {"open", "os.mkdir", "os.listdir", "os.scandir"}:
        hide_missing(path := arguments[0])
        creates = event == "os.mkdir" or (event == "open" and arguments[2] & os.O_CREAT)
        if creates and not isinstance(path, int):
            check_new_name(path)


sys.addaudithook(audit)


@replaces(os, "stat", "lstat", "readlink")
def _look_up(original, path, **options):
    hide_missing(path)
    return original(path, **options)


# shutil looks for the function in these sets.
for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
    functions.add(os.stat)


# -- sockets

# An idle TCP socket is bound, but neither listens nor is connected. Each has a marker
# that all processes see: an abstract Unix socket, named after the address.
marker_closers = weakref.WeakKeyDictionary()


def marker_name(address):
    return f"\0imitated macOS {address[0]} {address[1]}"


def has_idle_socket(address):
    probe = _socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    try:
        return probe.connect_ex(marker_name(address)) == 0
    finally:
        probe.close()


def unmark(sock):
    if close := marker_closers.pop(sock, None):
        close()


def is_tcp(sock):
    return sock.family != socket.AF_UNIX and sock.type == socket.SOCK_STREAM


def check_address(sock, address, number):
    """Paths are short, and loopback has one address. Others fail with ``number``."""
    if sock.family == socket.AF_UNIX:
        path = os.fsencode(address)
        if len(path) > MAX_SOCKET_PATH_BYTES:
            raise OSError("AF_UNIX path too long")
        if path.startswith(b"\0"):
            raise error(errno.ENOENT)
    elif re.match(r"(::ffff:)?127\.(?!0\.0\.1$)", os.fsdecode(address[0])):
        raise error(number)


@replaces(socket.socket, "bind")
def _bind(original, sock, address):
    """SO_REUSEADDR does not share the address of an idle socket (in_pcbbind)."""
    check_address(sock, address, errno.EADDRNOTAVAIL)
    original(sock, address)
    if is_tcp(sock):
        marker = _socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        marker_closers[sock] = weakref.finalize(sock, marker.close)
        marker.bind(marker_name(sock.getsockname()))


@replaces(socket.socket, "listen")
def _listen(original, sock, backlog=socket.SOMAXCONN):
    unmark(sock)
    original(sock, min(backlog, socket.SOMAXCONN))


@replaces(socket.socket, "close", "detach")
def _stop_idling(original, sock, *rest):
    unmark(sock)
    return original(sock, *rest)


@replaces(socket.socket, "connect", "connect_ex")
def _connect(original, sock, address):
    """An idle socket drops a SYN (tcp_input). Here the timeout comes at once."""
    unmark(sock)
    if sock.type == socket.SOCK_STREAM:
        check_address(sock, address, errno.ETIMEDOUT)
    if is_tcp(sock) and has_idle_socket(address):
        raise error(errno.ETIMEDOUT)
    return original(sock, address)


@replaces(socket.socket, "sendto")
def _sendto(original, sock, *rest):
    check_address(sock, rest[-1], errno.ETIMEDOUT)
    return original(sock, *rest)


@replaces(socket.socket, "setsockopt")
def _setsockopt(original, sock, *rest):
    """A connection that was reset takes no options (sosetoptlock)."""
    if is_tcp(sock) and sock not in marker_closers and sock.getsockname()[1]:
        state = sock.getsockopt(socket.IPPROTO_TCP, LINUX_TCP_INFO, 1)
        if state == LINUX_TCP_CLOSE:
            raise error(errno.EINVAL)
    return original(sock, *rest)


@replaces(_socket, "getaddrinfo")
def _getaddrinfo(original, host, port, family=0, *rest):
    """The first address of localhost is ::1."""
    hosts = ("::1", "127.0.0.1") if host == "localhost" and not family else (host,)
    return [found for one in hosts for found in original(one, port, family, *rest)]


@replaces(socket, "gethostbyaddr")
def _gethostbyaddr(original, address):
    """On GitHub's runners, this takes 35 s. Here it fails, so that a test notices."""
    raise AssertionError(f"the reverse lookup of {address} takes 35 s on some Macs")


@replaces(_socket, "socketpair")
def _socketpair(original, *given):
    """The buffers are small (unpst_sendspace). Linux doubles what it is given."""
    ends = original(*given)
    for end in ends:
        size = SOCKET_PAIR_BUFFER_BYTES // 2
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, size)
    return ends


@replaces(fcntl, "ioctl")
def _ioctl(original, file, request, *rest):
    """A socket does not tell its unsent bytes in this way (soioctl)."""
    if request == termios.TIOCOUTQ:
        raise error(errno.EOPNOTSUPP)
    return original(file, request, *rest)
