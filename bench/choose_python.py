"""Prints the interpreter for `make bench`: a profile-optimised one if there is any.

`python -m bench.choose_python FOLDER` looks on PATH for another build of this Python
version. It makes an environment for it in FOLDER, which uses the packages of this one,
so nothing is installed.
"""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from bench.runs import interpreter

PROGRAM = "python{}.{}".format(*sys.version_info)


def choose(folder: Path) -> str:
    """Return a profile-optimised interpreter with our packages, or else this one."""
    if interpreter.profile_optimised() != "yes":
        for place in os.get_exec_path():
            python = shutil.which(PROGRAM, path=place)
            if python is not None and _is_optimised(python):
                return _environment(python, folder)
    return sys.executable


def _is_optimised(python: str) -> bool:
    command = (python, "-I", interpreter.__file__)
    said = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    return said.endswith("profile-optimised: yes\n")


def _environment(python: str, folder: Path) -> str:
    subprocess.run((python, "-m", "venv", "--without-pip", folder), check=True)
    packages = sysconfig.get_path("purelib")
    link = folder / "lib" / PROGRAM / "site-packages" / "packages.pth"
    link.write_text(f"import site; site.addsitedir({packages!r})\n")
    return str(folder / "bin" / "python")


if __name__ == "__main__":
    print(choose(Path(sys.argv[1])))
