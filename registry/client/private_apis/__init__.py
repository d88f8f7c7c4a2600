"""All that the client library uses of the internals of aiohttp, asyncio and uvloop.

Unlike ``registry/support/private_apis/``, this code must work with each aiohttp from
3.13 on. docs/internals/speed.md lists each repair with its defect and its test.
"""
