"""Every use of aiohttp, asyncio and uvloop internals by a replica or the proxy.

Read this folder before you upgrade one of these libraries. docs/internals/speed.md
lists each workaround with the bug that it fixes and its test.
"""
