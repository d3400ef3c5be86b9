#!/bin/sh
# Pays through the gateway of the example `payments`: pay.sh [URL]
set -eu
url=${1:-http://localhost:8080}
# With a key, a repetition is safe: it gets the first answer.
request() { curl -sS --fail-with-body --retry 5 -H "Idempotency-Key: $1" -d "$2" "$url/request"; }

request accounts '{"op":"open","first":0,"count":10}'
request invoice-1 '{"op":"transfer","id":1,"payment":{"from":0,"to":1,"amount":100}}'
curl -sS -d '{"op":"balance","account":1}' "$url/query"
curl -sN --max-time 1 "$url/feed?after=0" | grep '^data'
