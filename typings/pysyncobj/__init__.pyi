# Types for the part of PySyncObj 0.3.17 that cluster/raft uses; the library has none.
#
# Without them its classes would be `Any`, and mypy would accept every attribute and
# every call on our subclasses. Declare a name here before you use it.

from pysyncobj.config import SyncObjConf as SyncObjConf
