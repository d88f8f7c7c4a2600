"""An event loop for processes in which gevent or eventlet has patched threading.

There, threads are greenlets that share one real thread. That causes two problems:

1. All greenlets would see our loop as their running event loop. Django then refuses
   every database query, and ``asyncio.run`` fails.
2. A fork copies all greenlets, so our loop would keep running in the child, and use the
   parent's connections.

The other greenlets run while the loop waits in its selector, so both fixes are in the
selector.
"""

import asyncio
import os
import selectors
import threading
from typing import Any

from registry.support.outbound.lookups import are_threads_green


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Return an event loop for a dedicated thread, which may be a greenlet."""
    if not are_threads_green():
        return asyncio.new_event_loop()
    pid = os.getpid()

    # Define the class at call time, because the monkey patches of gevent and eventlet
    # replace ``selectors.DefaultSelector``.
    class Selector(selectors.DefaultSelector):
        def select(self, timeout: float | None = None) -> Any:
            asyncio._set_running_loop(None)
            try:
                return super().select(timeout)
            finally:
                if os.getpid() != pid:
                    # Block forever: a child must not run its parent's loop.
                    threading.Event().wait()
                asyncio._set_running_loop(loop)

    loop = asyncio.SelectorEventLoop(Selector())
    return loop
