"""Keeps a SQLite table equal to a bucket: python3 mirror.py BUCKET FILE"""

import json
import sqlite3
import sys

import gramme  # type: ignore[import-not-found, unused-ignore]

bucket, db = gramme.connect().bucket(sys.argv[1]), sqlite3.connect(sys.argv[2])
db.executescript("""
    PRAGMA journal_mode = WAL;
    CREATE TABLE IF NOT EXISTS keys (part INTEGER, key TEXT, vals TEXT, PRIMARY KEY (part, key));
    CREATE TABLE IF NOT EXISTS cursors (part INTEGER PRIMARY KEY, cursor TEXT);
""")
for event in bucket.changes(dict(db.execute("SELECT * FROM cursors")), whole=True):
    part, key = event.get("partition"), event.get("key", "").encode(errors="backslashreplace").decode()
    if event["type"] == "put":
        db.execute("REPLACE INTO keys VALUES (?, ?, ?)", (part, key, json.dumps(event["values"])))
    elif event["type"] == "delete":
        db.execute("DELETE FROM keys WHERE part = ? AND key = ?", (part, key))
    elif event["type"] == "reset":
        db.execute("DELETE FROM cursors WHERE part = ?", (part,))
        db.execute("DELETE FROM keys WHERE part = ?", (part,))
    elif event["type"] == "cursor":
        db.execute("REPLACE INTO cursors VALUES (?, ?)", (part, event["cursor"]))
    elif event["type"] == "status":  # once a second; keys and cursors are committed together
        db.commit()
