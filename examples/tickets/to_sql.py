"""Keeps the orders of the ticket shop in SQLite, however late it begins: to_sql.py MEMBERS FILE"""

import json
import sqlite3
import sys

import coracle

COLUMNS = "id unique, customer, show, cents, status, code"
STORE = "replace into orders values (:id, :customer, :show, :cents, :status, :code)"
shop, database = coracle.connect(sys.argv[1], read_only=True), sqlite3.connect(sys.argv[2])
database.execute(f"create table if not exists orders ({COLUMNS})")
database.execute("create table if not exists feed (place)")
if not database.execute("select place from feed").fetchone():
    with database:
        copy = coracle.Copy(shop, "orders")
        database.executemany(STORE, (row.value for row in copy))
        database.execute("insert into feed values (?)", [copy.place])
feed = coracle.Feed(shop, after=database.execute("select place from feed").fetchone()[0])
while True:
    events = [json.loads(event.payload) for event in feed.read()]
    with database:
        database.executemany(STORE, [it["order"] for it in events if "order" in it])
        database.execute("update feed set place = ?", [feed.place])
