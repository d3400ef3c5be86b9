"""Keeps PostgreSQL in step with the example `payments`: to_postgres.py MEMBERS DATABASE_URL

Each transaction stores some events and the place after them. So the program may end at any moment,
and even run twice at a time. Let a supervisor start it again after an error.
"""

import json
import sys

import psycopg

import coracle

SCHEMA = """
create table if not exists transfers (id numeric, payer numeric, payee numeric, amount bigint);
create table if not exists feed as select '0' as place;
"""


def main(members: str, url: str) -> None:
    with coracle.connect(members, read_only=True) as cluster, psycopg.connect(url) as database:
        database.execute(SCHEMA)
        database.commit()
        while True:
            with database.transaction(), database.cursor() as cursor:
                [(place,)] = cursor.execute("select place from feed for update")
                feed = coracle.Feed(cluster, after=place)
                with cursor.copy("copy transfers from stdin") as copy:
                    for event in (json.loads(it.payload) for it in feed.read()):
                        entries = [event["entry"]] if "entry" in event else event.get("entries", [])
                        for entry in entries:
                            paid = entry["payment"]
                            copy.write_row((entry["id"], paid["from"], paid["to"], paid["amount"]))
                cursor.execute("update feed set place = %s", [feed.place])


if __name__ == "__main__":
    main(*sys.argv[1:])
