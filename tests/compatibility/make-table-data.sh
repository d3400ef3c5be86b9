#!/usr/bin/env bash
# Has made data/tables. The argument is a directory with `coracle` and `history` of the commit 944dc6bf.
set -euo pipefail
bin=$(realpath "$1") data=$(realpath "$(dirname "$0")")/data/tables
work=$(mktemp --directory)
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
cd "$work"
cat >node.toml <<END
directory = "node"
aeron_directory = "$work/aeron"
member_id = 0
hosts = ["127.0.0.1"]
base_port = 26500
term_length = "64k"
END

HISTORY_BUFFER=40000 "$bin/history" node.toml &
member=$!
"$bin/coracle" describe node.toml --wait 60 >/dev/null
"$bin/history" load 0=127.0.0.1:26502 random 0 800
"$bin/coracle" snapshot node.toml
"$bin/history" load 0=127.0.0.1:26502 random 800 1000
kill -KILL "$member"
wait "$member" || true

rm -rf "$data" node/cluster/tables-0/open
cp --recursive node "$data"
