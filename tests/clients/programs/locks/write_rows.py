"""Writes a row to one PostgreSQL server again and again, whatever its role.

For each try it appends a line to a file: when it began, when it ended, and 1 or 0.
"""

import sys
import time
from pathlib import Path

import psycopg

EACH_S = 0.1

address, file = sys.argv[1:]
connection = None
with Path(file).open("a", buffering=1) as tries:
    while True:
        began_s, is_written = time.monotonic(), True
        try:
            if connection is None or connection.closed:
                connection = psycopg.connect(address, autocommit=True)
            connection.execute("insert into rows default values")
        except psycopg.Error:
            is_written = False
        tries.write(f"{began_s} {time.monotonic()} {is_written:d}\n")
        time.sleep(EACH_S)
