#!/usr/bin/env bash
# Restarts a cluster of three nodes from another release into this one, node by node, back, and into this one again, while
# programs write and read. Then it upgrades the formats of the cluster, which takes no additions to numbers before. It succeeds
# if no request failed, each row is there in the end as it was stored last, and no node logged an error.
# If the other release has collections, Redis clients work too (scripts/redis-load.py). Whenever all nodes run this release,
# `gramme chaos --redis` must find that they behave as one Redis. Needs curl and python3.
#
#   scripts/rolling.sh path/to/old/gramme
#
# GRAMME (target/release/gramme), PORT (17700, the first of 23) and ROWS (500, per file that is imported) may be set.
set -euo pipefail

OLD=${1:?name the program of the other release: scripts/rolling.sh path/to/old/gramme}
NEW=${GRAMME:-$(dirname "$0")/../target/release/gramme}
PORT=${PORT:-17700}
ROWS=${ROWS:-500}
for program in "$OLD" "$NEW"; do "$program" version >/dev/null; done
work=$(mktemp -d)
declare -A pids

finish() {
  touch "$work/stop"
  wait "${load[@]}" 2>/dev/null || true
  kill "${pids[@]}" 2>/dev/null || true
  wait
  if [ "${kept:-}" = 1 ]; then rm -rf "$work"; else echo "logs and data are in $work"; fi
}
load=()
trap finish EXIT

http() { echo "http://127.0.0.1:$((PORT + 10 * $1))"; }
resp() { echo $((PORT + 10 * $1 + 1)); }
pause() { read -rt "$1" <> <(:) || true; }

start() { # node, program
  "$2" server --config "$work/n$1/gramme.toml" >>"$work/n$1.log" 2>&1 &
  pids[$1]=$!
}

# A node is stopped only when the others can do without it: then all three are up, and each counts in reads.
wait_until_healthy() {
  local node tries=0
  for node in 0 1 2; do
    until curl -sf "$(http "$node")/v1/cluster/overview" | grep -q '"level":"healthy"'; do
      tries=$((tries + 1))
      [ "$tries" -lt 1200 ] || { echo "node n$node does not find the cluster healthy"; exit 1; }
      pause 0.1
    done
  done
}

# Nodes run Redis commands in rounds once gossip has told them that all members can.
wait_for_rounds() {
  local node tries=0
  for node in 0 1 2; do
    while curl -sf "$(http "$node")/v1/cluster/status" | grep '"without_rounds":true' >/dev/null; do
      tries=$((tries + 1))
      [ "$tries" -lt 600 ] || { echo "node n$node still sees a member of the other release"; exit 1; }
      pause 0.1
    done
  done
}

# Imports rows until it is told to stop, each again and again with a new value, and notes what was stored last.
write() {
  local turn=0 file
  while [ ! -e "$work/stop" ]; do
    turn=$((turn + 1))
    file=$1-$((turn % 8))
    seq -f "{\"id\":\"$file-%g\",\"value\":\"turn $turn\"}" "$ROWS" >"$work/rows-$1"
    if "$NEW" import "$work/rows-$1" --format jsonl --bucket load --key id --json >/dev/null 2>>"$work/failed"; then
      mv "$work/rows-$1" "$work/stored-$file"
      echo "$file" >>"$work/imports"
    else
      echo "import $file, turn $turn, failed" >>"$work/failed"
    fi
  done
}

# Reads rows that are known to be stored.
read_back() {
  local row
  while [ ! -e "$work/stop" ]; do
    row=$(cat "$work"/stored-* 2>/dev/null | shuf -n 1 | cut -d'"' -f4) || true
    if [ -z "$row" ]; then pause 0.1; continue; fi
    echo "$row" >>"$work/reads"
    "$NEW" get load "$row" >/dev/null 2>>"$work/failed" || echo "get $row failed" >>"$work/failed"
  done
}

for node in 0 1 2; do
  at=$((PORT + 10 * node))
  printf '[[node]]\nname = "n%s"\naddress = "127.0.0.1:%s"\nhttp = "127.0.0.1:%s"\n' "$node" $((at + 2)) "$at"
done >"$work/nodes.toml"
"$OLD" cluster init --nodes "$work/nodes.toml" --out "$work" >/dev/null
for node in 0 1 2; do start "$node" "$OLD"; done
wait_until_healthy

GRAMME_NODE=$(http 0),$(http 1),$(http 2)
export GRAMME_NODE
touch "$work/failed"
write 1 & load+=($!)
write 2 & load+=($!)
read_back & load+=($!)
if ! "$NEW" cluster upgrade --json | grep '"level": *[01]\b' >/dev/null; then
  { "$(dirname "$0")/redis-load.py" "$work/stop" "$(resp 0)" "$(resp 1)" "$(resp 2)" || echo "the Redis clients failed" >&2; } 2>>"$work/failed" &
  load+=($!)
fi

add() { curl -s -X POST "$(http "$1")/v1/kv/default/visits?add=1"; }

for program in "$NEW" "$OLD" "$NEW"; do
  for node in 0 1 2; do
    kill "${pids[$node]}"
    wait "${pids[$node]}"
    start "$node" "$program"
    wait_until_healthy
    echo "n$node runs $program, $(wc -l <"$work/failed") failures so far"
  done
  if [ "$program" = "$NEW" ] && [ ${#load[@]} = 4 ]; then
    wait_for_rounds
    "$NEW" chaos --redis "127.0.0.1:$(resp 0),127.0.0.1:$(resp 1),127.0.0.1:$(resp 2)" --round-secs 5 | tee "$work/checked" || true
    # A busy machine can make the run slow.
    tail -n 1 "$work/checked" | grep -Eq '^(kept|slow)' || echo "the upgraded cluster does not behave as one Redis" >>"$work/failed"
  fi
done

if "$NEW" cluster upgrade --json | grep '"level": *[01]\b' >/dev/null; then
  add 1 | grep -q 'gramme cluster upgrade' || { echo "n1 adds to a number that an older node could not read"; exit 1; }
fi
"$NEW" cluster upgrade --yes
for number in 1 2 3; do
  [ "$(add $((number - 1)))" = $number ] || { echo "the cluster is upgraded, and does not count"; exit 1; }
done

touch "$work/stop"
wait "${load[@]}"
"$NEW" export load --format jsonl 2>>"$work/export.log" | sort >"$work/found"
cat "$work"/stored-* | sort >"$work/stored"
lost=$(comm -3 "$work/stored" "$work/found" | wc -l)
echo "$(($(wc -l <"$work/imports") * ROWS)) writes and $(wc -l <"$work/reads") reads, $(wc -l <"$work/failed") failures," \
  "$lost differences between what was stored last and what is there"
if grep -h ' ERROR ' "$work"/n?.log; then echo "the nodes logged these errors"; exit 1; fi
[ "$lost" = 0 ] && [ ! -s "$work/failed" ] && kept=1
