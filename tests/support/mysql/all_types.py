"""Columns of every type with random values, and an exact comparison of a schema's rows."""

import json

import pymysql


def _text(random, longest):
    return "".join(random.choices("abc xyzÄß€😀", k=random.choice((0, 1, 5, longest))))


def _bytes(random, longest):
    return f"x'{random.randbytes(random.choice((0, 1, longest))).hex()}'"


def _time(random):
    return f"{random.randrange(24):02}:{random.randrange(60):02}:07.{random.randrange(10**6):06}"


def _date(random):
    return f"{random.randrange(1990, 2030)}-{random.randrange(1, 13):02}-{random.randrange(1, 29):02}"


def _integer(bits):
    return lambda random: random.randrange(-(2 ** (bits - 1)), 2 ** (bits - 1))


def _decimal(digits, scale):
    return lambda random: (
        f"{random.choice('+-')}{random.randrange(10 ** (digits - scale))}.{random.randrange(10**scale)}"
    )


_MEMBERS = ", ".join(f"'m{number}'" for number in range(300))
_COMMON = {
    "TINYINT": _integer(8),
    "SMALLINT": _integer(16),
    "MEDIUMINT": _integer(24),
    "INT": _integer(32),
    "BIGINT": _integer(64),
    "BIGINT UNSIGNED": lambda random: random.randrange(2**64),
    "FLOAT": lambda random: random.random(),
    "DOUBLE": lambda random: random.random() * 1e200,
    **{
        f"DECIMAL({size}, {scale})": _decimal(size, scale)
        for size, scale in ((5, 0), (18, 9), (65, 30), (4, 4))
    },
    **{f"BIT({bits})": lambda random, bits=bits: random.randrange(2**bits) for bits in (1, 9, 64)},
    "YEAR": lambda random: random.choice((0, 1999, 2155)),
    "DATE": lambda random: random.choice(("'0000-00-00'", f"'{_date(random)}'")),
    **{
        f"TIME({digits})": lambda random: f"'{random.choice(('', '-'))}{_time(random)}'"
        for digits in (0, 1, 6)
    },
    **{
        f"{kind}({digits}) NULL": lambda random: f"'{_date(random)} {_time(random)}'"
        for kind in ("DATETIME", "TIMESTAMP")
        for digits in (0, 3, 6)
    },
    "CHAR(10)": lambda random: f"'{_text(random, 10)}'",
    "CHAR(200)": lambda random: f"'{_text(random, 200)}'",
    "VARCHAR(20)": lambda random: f"'{_text(random, 20)}'",
    "VARCHAR(400)": lambda random: f"'{_text(random, 400)}'",
    "BINARY(8)": lambda random: _bytes(random, 8),
    "VARBINARY(300)": lambda random: _bytes(random, 300),
    "TINYBLOB": lambda random: _bytes(random, 200),
    "BLOB": lambda random: _bytes(random, 9000),
    "MEDIUMTEXT": lambda random: f"'{_text(random, 300)}'",
    "LONGBLOB": lambda random: _bytes(random, 300),
    "ENUM('a', 'b')": lambda random: random.choice((1, 2)),
    f"ENUM({_MEMBERS})": lambda random: random.randrange(1, 301),
    "SET('a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'i')": lambda random: random.randrange(512),
    "JSON": lambda random: (
        f"'{json.dumps(random.choice((None, [], {'a': [1, 2.5, None]}, random.random())))}'"
    ),
    "GEOMETRY": lambda random: f"POINT({random.random()}, 2)",
}


def column_types(version):
    """Return each column type of this server, with a function that makes a literal for it."""
    numbers = tuple(int(part) for part in version.split("-")[0].split(".")[:2])
    types = dict(_COMMON)
    if "MariaDB" in version and numbers >= (10, 7):
        types["INET6"] = lambda random: f"'::{random.randrange(9999)}'"
        types["UUID"] = lambda _: "UUID()"
    elif "MariaDB" not in version and numbers >= (9, 0):
        types["VECTOR(3)"] = lambda random: f"STRING_TO_VECTOR('[1, 2, {random.random()}]')"
    return types


def literal(random, make):
    return "NULL" if random.random() < 0.15 else str(make(random))


def read_rows(server, schema):
    """Return every row of every table, as the bytes that the server sends."""
    with server.root() as link:
        link.decoders, link.use_unicode = {}, False
        cursor = link.cursor(pymysql.cursors.Cursor)
        cursor.execute("SET timestamp = 1700000000")  # a virtual column may depend on the clock
        cursor.execute(f"SHOW FULL TABLES FROM {schema} WHERE Table_type <> 'VIEW'")
        rows = {}
        for table in [row[0].decode() for row in cursor.fetchall()]:
            cursor.execute(f"SHOW COLUMNS FROM {schema}.`{table}`")  # these include invisible columns
            columns = ", ".join(f"`{row[0].decode()}`" for row in cursor.fetchall())
            cursor.execute(f"SELECT {columns} FROM {schema}.`{table}`")
            rows[table] = sorted(cursor.fetchall(), key=repr)
        return rows
