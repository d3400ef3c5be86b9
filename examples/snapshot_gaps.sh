#!/bin/bash
# Measures how long a snapshot keeps clients waiting, with three members on this machine.
#
# Usage: examples/snapshot_gaps.sh BIN_DIRECTORY STATE_MIB SECONDS [--follower]
#
# BIN_DIRECTORY has the programs coracle and large_state. The members keep their files in a new
# directory below TMPDIR, use the ports from BASE_PORT (20000) on, and get the properties in
# PROPERTIES.
set -eu
bin=$1 seconds=$3 port=${BASE_PORT:-20000} home=$(mktemp -d) nodes=()
export STATE_MIB=$2
trap 'kill "${nodes[@]}"; wait; rm -r "$home"' EXIT

for id in 0 1 2; do
    cat >"$home/$id.toml" <<END
directory = "$home/$id"
member_id = $id
hosts = ["127.0.0.1", "127.0.0.1", "127.0.0.1"]
base_port = $port
END
    "$bin/large_state" "$home/$id.toml" ${PROPERTIES:-} 2>"$home/$id.log" &
    nodes+=($!)
done
for id in 0 1 2; do
    "$bin/coracle" describe "$home/$id.toml" --wait 60 >/dev/null
done
for id in 0 1 2; do
    if "$bin/coracle" describe "$home/$id.toml" | grep -q '^role *leader'; then leader=$id; fi
done

members=127.0.0.1:$((port + 2)),127.0.0.1:$((port + 102)),127.0.0.1:$((port + 202))
"$bin/large_state" gaps "$members" "$seconds" &
client=$!
sleep 3
echo "asking member $leader for a snapshot"
"$bin/coracle" snapshot "$home/$leader.toml" --timeout "$seconds" "${@:4}"
wait $client
for id in 0 1 2; do
    "$bin/coracle" describe "$home/$id.toml" | sed -n "s/^so far */member $id: /p; /snapshot of/p"
done
