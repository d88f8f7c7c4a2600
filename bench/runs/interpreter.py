"""Which Python this is, and whether it was built with profile-guided optimisation.

It needs only the standard library, so any interpreter can run this file to describe
itself.
"""

import platform
import sys
import sysconfig
from pathlib import Path
from typing import Literal

Optimised = Literal["yes", "no", "unknown"]
# Of GCC and of Clang. `make profile-opt` leaves one in the flags of the last build.
PROFILE_FLAGS = ("-fprofile-use", "-fprofile-instr-use")


def profile_optimised() -> Optimised:
    """Tell whether this interpreter is profile-optimised."""
    if "deb_system" in sysconfig.get_scheme_names():
        return _of_debian()
    configured = sysconfig.get_config_var("CONFIG_ARGS")
    flags = sysconfig.get_config_var("PY_CORE_CFLAGS")
    if configured is None or flags is None:
        return "unknown"
    is_configured = "--enable-optimizations" in configured.replace("'", " ").split()
    return "yes" if is_configured or any(f in flags for f in PROFILE_FLAGS) else "no"


def _of_debian() -> Optimised:
    """Debian's sysconfig describes its shared library, which is a build of its own.

    The program in /usr/bin is made by `make profile-opt` on these processors: see
    `with_pgo` in debian/rules of the package python3.11. Derived systems may differ.
    """
    program = Path("/usr/bin/python{}.{}".format(*sys.version_info))
    is_known = (
        Path(sys.executable).resolve() == program
        and platform.machine() in ("x86_64", "aarch64")
        and platform.freedesktop_os_release()["ID"] == "debian"
    )
    return "yes" if is_known else "unknown"


def described() -> str:
    """Return the version and the kind of build, for a reader."""
    return (
        f"Python {platform.python_version()}, profile-optimised: {profile_optimised()}"
    )


if __name__ == "__main__":
    print(described())
