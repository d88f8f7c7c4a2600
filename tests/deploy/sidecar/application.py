"""An application's image that holds one static program, and so no Python."""

import os
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.programs.chaos.beds import container_engine as engine

PAGE = "docs/guides/sidecar.md"
IMAGE = f"service-registry-application:{engine.TAG}"
# The answer of shop, which checkout passes on.
CART = "apples"
# The log of a checkout that had its proxy from its start to its end.
WHOLE_LOG = f"first: {CART}\nlast: {CART}\n"
_RECIPE = 'FROM scratch\nCOPY application /\nENTRYPOINT ["/application"]\n'


def build() -> None:
    """Build the image."""
    source = Path(__file__).with_suffix(".go")
    with TemporaryDirectory() as folder:
        # With the flags of the Makefile, so that both share Go's cache.
        go = ["go", "build", "-gcflags=all=-N -l -dwarf=false", str(source)]
        static = os.environ | {"CGO_ENABLED": "0"}
        subprocess.run(go, cwd=folder, env=static, check=True)
        Path(folder, "Dockerfile").write_text(_RECIPE)
        engine.build(IMAGE, Path(folder))
