"""Expressions for generated columns and functional indexes, each with the type of its column."""

COLUMNS = (
    "n INT DEFAULT 7, `größe` INT DEFAULT 2, s VARCHAR(40) DEFAULT 'a b', "
    """doc VARCHAR(80) DEFAULT '{"a": 5, "at": "2024-05-01T10:00:00+00:00"}', """
    "d DATETIME DEFAULT '2024-05-31 23:30:00', ts TIMESTAMP NULL DEFAULT '2024-06-01 00:30:00', "
    "clock TIME DEFAULT '10:00:00'"
)
_AT = "JSON_UNQUOTE(JSON_EXTRACT(doc, '$.at'))"

INDEPENDENT = {
    "n * 2 - `größe` % 3 + n DIV 2": "INT",
    "ROUND(n / 100, 2)": "DECIMAL(10, 2)",
    r"CONCAT(UPPER(s), 'it''s \\ now() `ts`', n)": "VARCHAR(90)",
    "CASE WHEN n BETWEEN 1 AND 2.5e3 THEN TRIM(LEADING 'a' FROM s) ELSE SUBSTRING(s, 1, 2) END": "CHAR(40)",
    "CAST(JSON_EXTRACT(doc, '$.a') AS SIGNED)": "INT",
    f"CAST({_AT} AS CHAR(30))": "VARCHAR(30)",
    "IF(ts IS NULL, NULL, s)": "VARCHAR(40)",
    "CRC32(s) IN (1, 2) AND s NOT LIKE 'a%'": "INT",
    "CASE WHEN s = 'a b' AND d > '2020-01-01' THEN d END": "DATETIME",
    "DATE(d + INTERVAL 1 DAY)": "DATE",
    "YEAR(d) * 100 + MONTH(d) + HOUR(clock)": "INT",
}
DEPENDENT = {
    "DATE(ts)": "DATE",
    "FROM_UNIXTIME(n)": "DATETIME",
    f"CAST({_AT} AS DATETIME)": "DATETIME",
    f"HOUR({_AT})": "INT",
    f"d > {_AT}": "INT",
    "JSON_VALUE(doc, '$.at' RETURNING DATETIME)": "DATETIME",
    f"d BETWEEN '2020-01-01' AND {_AT}": "INT",
    f"CASE d WHEN {_AT} THEN 1 END": "INT",
    "MONTHNAME(d)": "VARCHAR(20)",
    "DATE_FORMAT(d, '%M')": "VARCHAR(20)",
    "WEEK(d)": "INT",
    "CAST(clock AS DATETIME)": "DATETIME",
    "NOW()": "DATETIME",
}
CONVERTED = {_AT: "DATETIME", "d + INTERVAL 1 DAY": "TIMESTAMP"}
"""These depend on the session only through the type of their column."""


def usable_on(lone, expressions):
    """Omit those with which MySQL 5.7.20 crashes, or corrupts an index, in ordinary statements."""
    is_old = lone.server.variable("version").startswith("5.")
    faulty = ("CASE ", " IN ", " BETWEEN ") if is_old else ()
    return [(text, kind) for text, kind in expressions.items() if not any(word in text for word in faulty)]
