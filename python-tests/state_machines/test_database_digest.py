"""The digest by which the replicas of a `Database` are compared: equal for equal data, and only for that."""

import contextlib
import os
import sqlite3
import subprocess
import sys

import pytest
from raft_harness.releases import newest_sqlite
from raft_py._sql.database_digest import digest_database

SCRIPT = f"""
CREATE TABLE numbers (n INTEGER PRIMARY KEY, ratio, text COLLATE RTRIM, data);
WITH RECURSIVE c(n) AS (SELECT -5 UNION ALL SELECT n + 1 FROM c WHERE n < 2500)
INSERT INTO numbers SELECT n, n / 7.0, 'row ' || n, x'00ff1e' FROM c;
INSERT INTO numbers VALUES ({-(1 << 63)}, 1e308, ' ', zeroblob(5000)), ({(1 << 63) - 1}, -9e999, '', NULL);
CREATE TABLE pairs (a, b, c, PRIMARY KEY (a, b DESC)) WITHOUT ROWID;
INSERT INTO pairs SELECT n % 3, n, text FROM numbers;
CREATE TABLE sums AS SELECT total(ratio) AS s, 1.2345678901234567e-7 AS t
FROM numbers WHERE n BETWEEN 0 AND 999;
CREATE TABLE odd (rowid, oid, _rowid_, id, doc, field AS (json_extract(doc, '$.a')));
INSERT INTO odd VALUES (1, 1, 1, 1, '{{}}'), (1, 1, 1, 1, '{{}}');
CREATE TABLE "a wide one" ({", ".join(f"c{n}" for n in range(120))});
INSERT INTO "a wide one" (c0) VALUES (CAST(x'ff00fe' AS TEXT));
CREATE TABLE loose (id, text);
INSERT INTO loose VALUES (7, 'a'), (3, 'b');
ALTER TABLE loose ADD COLUMN flag TEXT NOT NULL DEFAULT false;
ALTER TABLE loose ADD COLUMN weight REAL NOT NULL DEFAULT 1;
ALTER TABLE loose RENAME COLUMN text TO name;
CREATE VIRTUAL TABLE search USING fts5(body);
INSERT INTO search VALUES ('one'), ('two');
CREATE INDEX by_text ON numbers (text);
"""


def digest_after(sql: str = "") -> int:
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(SCRIPT + sql)
        return digest_database(connection)


def test_each_change_of_the_data_changes_the_digest() -> None:
    changes = [
        "",
        "UPDATE numbers SET text = 'row 1001' WHERE n = 1000",
        "UPDATE numbers SET text = 'row ' || (3 - n) WHERE n IN (1, 2)",
        "UPDATE numbers SET text = '' WHERE n < -5",
        "UPDATE numbers SET ratio = ratio + 1e-6 WHERE n = 2500",
        "UPDATE numbers SET data = x'00ff1f' WHERE n = 993",
        "UPDATE numbers SET data = CAST(zeroblob(4999) || 'a' AS BLOB) WHERE n < -5",
        "UPDATE numbers SET data = '' WHERE n > 2500",
        "DELETE FROM numbers WHERE n = 994",
        "UPDATE pairs SET c = NULL WHERE b = 2222",
        "UPDATE odd SET id = 2",
        'UPDATE "a wide one" SET c119 = 0',
        "UPDATE \"a wide one\" SET c0 = CAST(x'ff00fd' AS TEXT)",
        "INSERT INTO loose (id, name) VALUES (7, 'a')",
        "UPDATE search SET body = 'three' WHERE body = 'two'",
        "DROP INDEX by_text",
    ]
    assert len({digest_after(sql) for sql in changes}) == len(changes)


def test_what_may_differ_between_intact_replicas_does_not_count() -> None:
    changes = [
        "",
        "ANALYZE; VACUUM",
        "INSERT INTO search (search) VALUES ('optimize')",
        "UPDATE loose SET rowid = 10 - rowid",
        "UPDATE loose SET flag = flag, weight = weight",
        "UPDATE sums SET s = s * (1 + 3e-16), t = t * (1 - 3e-16)",
        "UPDATE numbers SET ratio = 0.9999999999999999 WHERE n = 7",
    ]
    assert {sql: digest_after(sql) for sql in changes} == dict.fromkeys(changes, digest_after())


def test_the_digest_is_a_format() -> None:
    """Releases compare it with each other."""
    assert digest_after() == 14493562270137826833


@pytest.mark.long
def test_the_newest_sqlite_has_the_same_digest() -> None:
    command = [sys.executable, "-B", "-m", "pytest", "-m", "not long", __file__]
    subprocess.run(command, env={**os.environ, "LD_PRELOAD": str(newest_sqlite())}, check=True, timeout=120)
