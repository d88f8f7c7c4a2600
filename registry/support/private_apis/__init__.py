"""All that a replica and the proxy use of the internals of aiohttp, asyncio and uvloop.

Read this folder before you upgrade one of them. docs/internals/speed.md lists each
repair with its defect and its test.
"""
