"""`make docs`: builds the manual's site in the folder that the argument names."""

import sys
from pathlib import Path

from docs.generators.site.building import BrokenManual, build

try:
    build(Path(sys.argv[1]))
except BrokenManual as error:
    sys.exit(str(error))
