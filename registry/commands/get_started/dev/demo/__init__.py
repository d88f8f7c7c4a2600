"""`registry dev --demo`: a small shop of real processes. Press keys to break it.

    registry dev --+-- three replicas
                   +-- launcher --+-- each instance of the shop
                                  +-- the customers
                                  +-- `registry canary --steps`, during a release

``layout`` says what the shop consists of, and ``programs`` is its code. ``actions``
handles the key presses. Only ``launcher`` and ``programs`` may import aiohttp.
"""
