"""The client library's uses of the internals of aiohttp, asyncio and uvloop.

Unlike ``registry/support/private_apis/``, this code must work with every aiohttp
version from 3.13 on. docs/internals/speed.md lists each workaround with the bug that it
fixes and its test.
"""
