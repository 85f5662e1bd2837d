"""The interfaces that macOS lacks, or has in another form."""

import errno
import functools
import importlib
import json
import os
import platform
import resource
import shutil
import sys
import tempfile
import time
from collections import namedtuple
from pathlib import Path
from types import SimpleNamespace

import psutil

_LINUX_DIRECTORIES = ("/proc/", "/sys/", "/dev/shm/")
_USERS_OF_PROC = ("psutil", "macos_simulation.connections")
_LINUX_FUNCTIONS = (
    *("capget", "capset", "inotify_add_watch", "inotify_init1", "personality", "prctl", "process_vm_readv"),
    *("setns", "timerfd_create", "timerfd_settime", "unshare"),
)

_OpenFile = namedtuple("_OpenFile", "path fd")  # noqa: PYI024 - as psutil has it


def simulate(missing_names_path):
    _name_the_platform()
    _remove_names(json.loads(Path(missing_names_path).read_text()))
    _remove_files_and_functions()
    _separate_the_clocks()
    _restrict_psutil()
    _hide_the_limit_on_open_files()
    _offer_system_proxies()


def _name_the_platform():
    """Source: Python's documentation of `sys.platform` and `platform`."""
    sys.platform = "darwin"
    platform.system = lambda: "Darwin"
    platform.machine = lambda: "arm64"
    os.process_cpu_count = os.cpu_count  # `os` defines it so where there is no `sched_getaffinity`.


def _remove_names(names_by_module):
    """Source: the conditions on `sys.platform` in typeshed."""
    for module_name, names in names_by_module.items():
        module = importlib.import_module(module_name)
        for name in names:
            vars(module).pop(name, None)
        if hasattr(module, "__all__"):
            module.__all__ = [name for name in module.__all__ if hasattr(module, name)]
    for module in (shutil, tempfile):  # These have seen the names when they were imported.
        importlib.reload(module)
    sys.modules["uvloop"] = None  # It uses sockets from C, where no rule reaches it.
    sys.modules["trio"] = None  # It needs a real kqueue.
    sys.modules["truststore"] = None  # It loads the frameworks of macOS.


def _remove_files_and_functions():
    """Source: bsd/miscfs has no procfs or sysfs, and bsd/kern/syscalls.master has none of these calls."""

    def audit(event, arguments):
        if event in ("open", "os.listdir", "os.scandir"):
            _check_path(arguments[0])
        elif event == "ctypes.dlsym" and arguments[1] in _LINUX_FUNCTIONS:
            raise AttributeError(f"symbol not found: {arguments[1]}")

    sys.addaudithook(audit)
    for name in ("stat", "lstat", "readlink"):  # These raise no audit event.
        setattr(os, name, _checking_its_path(getattr(os, name)))


def _checking_its_path(function):
    @functools.wraps(function)
    def checked(path, *arguments, **keywords):
        _check_path(path)
        return function(path, *arguments, **keywords)

    for functions in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if function in functions:
            functions.add(checked)
    return checked


def _check_path(path):
    is_named = isinstance(path, str | bytes | os.PathLike)
    if is_named and f"{os.fsdecode(path)}/".startswith(_LINUX_DIRECTORIES) and not _is_called_by_psutil():
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), os.fsdecode(path))


def _is_called_by_psutil():
    frame = sys._getframe()
    while frame and not frame.f_globals.get("__name__", "").startswith(_USERS_OF_PROC):
        frame = frame.f_back
    return frame is not None


def _separate_the_clocks():
    """`time.monotonic` is CLOCK_UPTIME_RAW. Source: Python's documentation of both, and clock_gettime(3)."""
    time.CLOCK_UPTIME_RAW, time.CLOCK_MONOTONIC = time.CLOCK_MONOTONIC, time.CLOCK_REALTIME


def _restrict_psutil():
    """Only root lists all connections, and an open file has no mode. Source: psutil's `_psosx.py`."""
    open_files = psutil.Process.open_files

    def net_connections(*_arguments, **_keywords):
        raise psutil.AccessDenied

    psutil.net_connections = net_connections
    psutil.Process.open_files = lambda process: [_OpenFile(*file[:2]) for file in open_files(process)]


def _hide_the_limit_on_open_files():
    """The hard limit is infinite, and a soft one may not be. Source: bsd/man/man2/getrlimit.2."""
    get_limits, set_limits = resource.getrlimit, resource.setrlimit

    def getrlimit(kind):
        soft, hard = get_limits(kind)
        return soft, resource.RLIM_INFINITY if kind == resource.RLIMIT_NOFILE else hard

    def setrlimit(kind, limits):
        soft, hard = limits
        if kind == resource.RLIMIT_NOFILE and hard == resource.RLIM_INFINITY:
            hard = get_limits(kind)[1]  # Linux then rejects an infinite soft limit.
        set_limits(kind, (soft, hard))

    resource.getrlimit, resource.setrlimit = getrlimit, setrlimit


def _offer_system_proxies():
    """Without proxy variables, urllib and requests use those of the system. Source: `urllib/request.py`."""
    sys.modules["_scproxy"] = SimpleNamespace(
        _get_proxies=dict,
        _get_proxy_settings=lambda: {"exclude_simple": False, "exceptions": ("*.local", "169.254/16")},
    )
