#!/usr/bin/env bash
# Has made data/format-9. The argument is a directory with `coracle` and `earlier-desk` of the commit
# that has added this script.
set -euo pipefail
bin=$(realpath "$1") data=$(realpath "$(dirname "$0")")/data/format-9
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
time_unit = "ns"
END
client() { "$bin/earlier-desk" client 0=127.0.0.1:26502 "$@"; }

"$bin/earlier-desk" node.toml &
member=$!
client 1 2 13 >answers.txt
# The snapshot has a connection that has not ended.
coproc held { exec "$bin/earlier-desk" client 0=127.0.0.1:26502 3 $(yes events | head -n 100000); }
head -n 1 <&"${held[0]}" >>answers.txt
"$bin/coracle" snapshot node.toml
kill -KILL "$held_PID"
client 4 5 >>answers.txt
client state events >state.txt
kill -KILL "$member"
wait "$member" || true

rm -rf "$data" node/cluster/tables-0/open
mkdir "$data"
cp --recursive node answers.txt state.txt "$data"
