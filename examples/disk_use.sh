#!/bin/bash
# Measures the disk use of three members that keep two snapshots, after each million messages. Then
# replaces a member by an empty one, makes that one the leader, and sends another million.
#
# Usage: examples/disk_use.sh BIN_DIRECTORY MILLIONS
#
# BIN_DIRECTORY has the programs coracle and load. The members keep their files in a new directory
# below TMPDIR, and use the ports from BASE_PORT (20000) on.
set -eu
bin=$1 millions=$2 port=${BASE_PORT:-20000} home=$(mktemp -d) nodes=()
members=127.0.0.1:$((port + 2)),127.0.0.1:$((port + 102)),127.0.0.1:$((port + 202))
trap 'kill "${nodes[@]}"; wait; rm -r "$home"' EXIT

start() {
    "$bin/coracle" node --directory "$home/$1" --member-id "$1" --base-port "$port" \
        --hosts 127.0.0.1,127.0.0.1,127.0.0.1 --keep-snapshots 2 --snapshot-log-length 64m \
        >>"$home/$1.log" 2>&1 &
    nodes[$1]=$!
}
await() { "$bin/coracle" describe "$home/$1" --wait 60 >/dev/null; }
leader() {
    for id in 0 1 2; do
        if "$bin/coracle" describe "$home/$id" | grep -q '^role *leader'; then echo "$id"; fi
    done
}
send_million() {
    "$bin/load" "$members" 1000000 | tr '\n' ';'
    echo " MiB on disk:" $(du --summarize --block-size 1M "$home"/{0,1,2} | cut -f 1)
}

for id in 0 1 2; do start $id; done
for id in 0 1 2; do await $id; done
for _ in $(seq "$millions"); do send_million; done

replaced=$((($(leader) + 1) % 3))
echo "replacing member $replaced by an empty one"
kill "${nodes[replaced]}"
wait "${nodes[replaced]}"
rm -r "${home:?}/$replaced"
start $replaced
await $replaced
grep JOIN "$home/$replaced.log"
"$bin/coracle" cluster transfer-leadership "$home/$(leader)" --to $replaced
send_million
for id in 0 1 2; do
    "$bin/coracle" stat "$home/$id" 2>&1 | grep 'echo: messages'
done
