"""Keeps the orders of the ticket shop in SQLite, however late it begins: to_sql.py MEMBERS FILE"""

import sqlite3
import sys

import coracle

STORE = "replace into orders values (:id, :customer, :show, :cents, :status, :code)"
shop, sql = coracle.connect(sys.argv[1], read_only=True), sqlite3.connect(sys.argv[2])
sql.execute("create table if not exists orders (id unique, customer, show, cents, status, code)")
sql.execute("create table if not exists feed as select null as place")
(place,) = sql.execute("select place from feed").fetchone()
for update in coracle.follow(shop, "orders", after=place):
    with sql:
        sql.executemany(STORE, (row.value for row in update.rows))
        sql.executemany(STORE, (event["order"] for event in update.events if "order" in event))
        sql.execute("update feed set place = ?", [update.place])
