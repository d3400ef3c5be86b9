#!/usr/bin/env bash
# Has made data/typed. The argument is a directory with two programs of the commit 7e0deba9:
# `coracle`, and `meter`, which is programs/7e0deba9/meter.rs among the examples of that commit.
set -euo pipefail
bin=$(realpath "$1") data=$(realpath "$(dirname "$0")")/data/typed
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

start() {
  METER_RULES=$1 "$bin/meter" node.toml &
  member=$!
  "$bin/coracle" describe node.toml --wait 60 >/dev/null
}
client() { printf '%s\n' "$@" | "$bin/meter" client 0=127.0.0.1:26502; }
snapshot() { "$bin/coracle" snapshot node.toml; }
# Sends a value that serde_json rounds, and one that it does not.
record() { client "record $1 0.9452706955539223" "record $(($1 + 1)) 19.99" >>answers.txt; }

start 1
record 1
client "remind 1 0" "remind 2 6000000000000"
# The event after the first MiB completes a file of the feed.
client "pad 90000"{,,,,,,,,,,,} "pad 1"
snapshot
record 3
kill "$member" && wait "$member"

start 2
record 5
"$bin/coracle" rules node.toml --switch 2
record 7
snapshot
record 9
# The member is killed before this timer is due.
client "register 1 192.0.2.7" "register 2 2001:db8::7" "register 3 local" "remind 3 30000"
snapshot
record 11
client state >state.txt
client events >events.txt
[ "$(client timers | sed 's/.*fired //')" = "{1}" ]
kill -KILL "$member"
wait "$member" || true

rm -rf "$data"
mkdir "$data"
cp --recursive node answers.txt state.txt events.txt "$data"
