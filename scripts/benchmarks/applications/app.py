"""Writes rows through SQLAlchemy. `runtimes.py` describes the environment and the output."""

import itertools
import os
import threading
import time

import sqlalchemy
from snippet import create_pool

URL = "mysql+pymysql://{DB_USER}:{DB_PASSWORD}@{DB_HOSTS}:{DB_PORT}/app?ssl_disabled=true".format(
    **os.environ
)
ENGINE = sqlalchemy.create_engine(URL) if os.environ["DEFAULTS"] else create_pool(URL)
ROWS = itertools.count(int(os.environ["FIRST_ROW"]))


def work() -> None:
    for row in ROWS:
        outcome = "ok"
        try:
            with ENGINE.begin() as link:
                link.exec_driver_sql("INSERT INTO written VALUES (%s, @@server_id)", (row,))
        except sqlalchemy.exc.DBAPIError as error:
            outcome = str(error.orig.args[0]).replace(" ", "_")
        os.write(1, f"{time.time()} {row} {outcome}\n".encode())
        time.sleep(0.005)


for _ in range(int(os.environ["THREADS"])):
    threading.Thread(target=work).start()
