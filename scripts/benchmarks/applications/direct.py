"""Writes to whichever server is writable, over connections that are already open: the shortest pause."""

import contextlib
import itertools
import os
import threading
import time

import pymysql

ROWS = itertools.count(int(os.environ["FIRST_ROW"]))
LOGIN = {"user": os.environ["DB_USER"], "password": os.environ["DB_PASSWORD"], "ssl_disabled": True}


def work(host: str) -> None:
    while True:
        with (
            contextlib.suppress(pymysql.Error),
            pymysql.connect(host=host, port=int(os.environ["DB_PORT"]), autocommit=True, **LOGIN) as link,
        ):
            while link.open:
                with contextlib.suppress(pymysql.Error):
                    row = next(ROWS)
                    link.cursor().execute("INSERT INTO app.written VALUES (%s, @@server_id)", (row,))
                    os.write(1, f"{time.time()} {row} ok\n".encode())
                time.sleep(0.005)
        time.sleep(0.1)


for name in os.environ["DB_HOSTS"].split(","):
    threading.Thread(target=work, args=(name,)).start()
