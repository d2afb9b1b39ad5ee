#!/usr/bin/env bash
# Measures a cluster of three nodes and what it stands beside, one after the other in one run on one machine, with `gramme bench`.
#
#   scripts/bench.sh all        the bare cluster (crates/gramme-bench/examples/floor), one redis, a Redis Cluster whose writes wait for a
#                               replica, and gramme with each engine and with buffered writes; with and without PIPELINE (16).
#                               All of them run, and take turns: with ROUNDS=10 TIME=2 a machine that changes its speed changes little
#                               PROGRAMS may also name redis-synced: a master and two replicas that sync each write (Redis 7.2),
#                               and other: the program OTHER with its log
#   scripts/bench.sh memory     the bare cluster, and gramme with engine = memory
#   scripts/bench.sh durable    gramme with each engine that keeps rows on disk, and redis with appendfsync always
#   scripts/bench.sh etcd       three nodes of etcd (scripts/beside-etcd.py)
#   scripts/bench.sh cluster    a Redis Cluster of three masters and three replicas, each write waits for its replica (WAIT 1)
#   scripts/bench.sh buffered   durable and buffered writes at RATE (2000) operations a second, drawn into PICTURE (buffered.svg):
#                               the paper's figure 5
#   scripts/bench.sh days       latencies while the load rises and falls as over five days, up to RATE (5000), drawn into PICTURE
#                               (days.svg): the paper's figure 4
#   scripts/bench.sh half       the tail at half load: the bare cluster, and gramme in memory and with its log, which take turns too
#   scripts/bench.sh ring       the tail at RATE (2000) operations a second with three nodes, while a fourth one joins, and with four
#   scripts/bench.sh faults     a node is killed and comes back, and then another one stands still for three seconds
#   scripts/bench.sh scale      a cluster with more and more keys: SCALE (100000 1000000); its memory, disk and start
#
# CLIENTS ("32 128"), TIME (12, seconds of each measurement), ROUNDS (1; with more, the medians stand at the end), KEYS (100000),
# SIZE (100), READS (50, of 100 operations), GRAMME (target/release/gramme), OTHER (another release of gramme, which is measured
# too), PORT (17400, the first port of gramme) and PROGRAMS (what all measures beside the bare cluster) may be set. The results stay as JSON in OUT, if that is set. Needs python3, redis-server for all, durable and cluster, and etcd and
# grpcio for etcd.
set -euo pipefail
cd "$(dirname "$0")/.."

CLIENTS=${CLIENTS:-32 128}
GRAMME=${GRAMME:-target/release/gramme}
work=$(mktemp -d)
out=${OUT:-$work}
server=
# The programs that run and take turns: their processes, and how gramme bench finds each.
declare -A processes=() ways=()
stop() { [ -z "$server" ] || { pkill -P "$server"; kill "$server"; wait "$server"; } 2>/dev/null || true; server=; }
trap 'stop; for server in "${processes[@]}"; do stop; done; rm -rf "$work"' EXIT
mkdir -p "$out"

# Starts no server without this program.
needs() { command -v "$1" >/dev/null || { echo "$1 is missing: install it, or measure \"memory\"" >&2; exit 1; }; }
soon() { read -rt "${1:-0.1}" <> <(:) || true; }

# Measures a server that runs: its name, and how gramme bench finds it. Prints a line for each number of clients.
measure() {
  local name=$1 clients; shift
  for clients in $CLIENTS; do
    "$GRAMME" bench "$@" --pid "$server" --clients "$clients" --seconds "${TIME:-12}" --keys "${KEYS:-100000}" \
      --size "${SIZE:-100}" --reads "${READS:-50}" --json >"$out/$name-$clients.json" 2>"$work/said" || { cat "$work/said" >&2; exit 1; }
    python3 - "$name" "$out/$name-$clients.json" "$work/results" <<'PYTHON'
import json, sys
result = json.load(open(sys.argv[2]))
with open(sys.argv[3], "a") as results:
    results.write(json.dumps([sys.argv[1], result]) + "\n")
cpu = f"{result['cpu_us']:6.1f} us CPU" if result["cpu_us"] is not None else f"longest gap {result['gap_us'] / 1000:.0f} ms"
times = " ".join(f"{what} p50 {result[what]['p50_us'] / 1000:.2f} p99.9 {result[what]['p999_us'] / 1000:.1f} ms "
                 for what in ("reads", "writes") if result[what]["count"])
print(f"{sys.argv[1]:16} {result['clients']:4} clients {result['done_per_second']:8.0f}/s  "
      f"{cpu}  {times} {result['failed']} failed", flush=True)
PYTHON
  done
}

port=$((${PORT:-17400}))
node=http://127.0.0.1:$port
start() { # name, program, engine
  "$2" dev --engine "$3" --dir "$work/$1" --port "$port" >"$work/said" 2>&1 & server=$!
  until "$GRAMME" put ready now ok --node $node >/dev/null 2>&1; do
    kill -0 $server 2>/dev/null || { cat "$work/said" >&2; exit 1; }
    soon
  done
}

gramme() { # name, program, engine, and what else gramme bench is told
  start "$@"
  measure "$1" --node $node "${@:4}"
  stop
  rm -rf "${work:?}/$1"
}

start_redis() { # and what else redis-server is told
  needs redis-server
  mkdir -p "$work/redis"
  redis-server --port 17550 --save '' --dir "$work/redis" "$@" >/dev/null & server=$!
  until redis-cli -p 17550 ping >/dev/null 2>&1; do soon; done
}

# Starts three masters, each with a replica.
start_redis_cluster() {
  needs redis-server
  local nodes=(127.0.0.1:1770{0..5})
  (
    for at in {0..5}; do
      mkdir -p "$work/$at"
      redis-server --port "1770$at" --cluster-enabled yes --repl-diskless-sync-delay 0 --save '' --dir "$work/$at" >/dev/null &
    done
    wait
  ) & server=$!
  for at in {0..5}; do until redis-cli -p "1770$at" ping >/dev/null 2>&1; do soon; done; done
  redis-cli --cluster create "${nodes[@]}" --cluster-replicas 1 --cluster-yes >"$work/said" || { cat "$work/said" >&2; exit 1; }
  for at in {0..5}; do until redis-cli -p "1770$at" cluster info | grep -q cluster_state:ok; do soon; done; done
  for at in {0..2}; do until redis-cli -p "1770$at" info replication | grep -q state=online; do soon; done; done
}

# Starts a master and two replicas, which all sync every write. WAITAOF needs Redis 7.2.
start_redis_synced() {
  needs redis-server
  (
    for at in {0..2}; do
      mkdir -p "$work/synced-$at"
      follow=()
      [ "$at" = 0 ] || follow=(--replicaof 127.0.0.1 17560)
      redis-server --port "1756$at" --appendonly yes --appendfsync always --repl-diskless-sync-delay 0 --save '' \
        --dir "$work/synced-$at" "${follow[@]}" >/dev/null &
    done
    wait
  ) & server=$!
  until [ "$(redis-cli -p 17560 info replication 2>/dev/null | grep -c state=online)" = 2 ]; do soon; done
}
waits="--redis 127.0.0.1:17700,127.0.0.1:17701,127.0.0.1:17702 --wait 1"

bare="--redis 127.0.0.1:17500,127.0.0.1:17501,127.0.0.1:17502"
start_floor() {
  cargo build -q --release -p gramme-bench --example floor
  target/release/examples/floor 17500 >/dev/null & server=$!
  until (: >/dev/tcp/127.0.0.1/17502) 2>/dev/null; do soon; done
}

# Starts the bare cluster and gramme with these engines, unless they run, and has every key written.
together() { # engines; "buffered" is the log with buffered writes
  local name
  [ ${#processes[@]} = 0 ] || return 0
  for name in floor "$@"; do
    if [ "$name" = floor ]; then
      start_floor
      ways[$name]=$bare
    elif [ "$name" = redis ]; then
      start_redis
      ways[$name]="--redis 127.0.0.1:17550"
    elif [ "$name" = redis-synced ]; then
      start_redis_synced
      ways[$name]="--redis 127.0.0.1:17560 --wait 1 --aof"
    elif [ "$name" = redis-cluster ]; then
      start_redis_cluster
      ways[$name]=$waits
    else
      port=$((port + 200))
      node=http://127.0.0.1:$port
      case $name in
        other) start "$name" "$OTHER" log ;;
        *) start "$name" "$GRAMME" "${name/buffered/log}" ;;
      esac
      [ "$name" != buffered ] || buffer
      ways[$name]="--node $node"
    fi
    processes[$name]=$server server=
    # shellcheck disable=SC2086
    "$GRAMME" bench ${ways[$name]} --keys "${KEYS:-100000}" --size "${SIZE:-100}" --seconds 1 >/dev/null 2>&1
  done
}

# Measures one of the programs that run together.
turn() { # name, the name of this measurement, and what else gramme bench is told
  server=${processes[$1]}
  # shellcheck disable=SC2086
  measure "$2" ${ways[$1]} --no-fill "${@:3}"
  server=
}

# Tells the 99.9th percentile before, during and after a change of the ring, in seconds of a run.
around() { # the run's result, when the change began, when it ended
  python3 - "$@" <<'PYTHON'
import json, statistics, sys
seconds = [second["p999_us"] / 1000 for second in json.load(open(sys.argv[1]))["timeline"]]
began, ended = map(int, sys.argv[2:])
parts = {"with three nodes": seconds[1:began], "while one joins": seconds[began:ended + 1], "with four": seconds[ended + 1:-1]}
print("  p99.9 in the middle second " + ", ".join(f"{name}: {statistics.median(part):.1f} ms" for name, part in parts.items() if part))
PYTHON
}

buffer() { "$GRAMME" bucket set default buffered=true --node $node >/dev/null; }

# Tells the median of each figure over all rounds, and how many times those of the bare cluster they are. The processor time is
# compared within each round.
medians() {
  python3 - "$work/results" <<'PYTHON'
import collections, json, statistics, sys
rounds = collections.defaultdict(list)
for line in open(sys.argv[1]):
    name, result = json.loads(line)
    rounds[name, result["clients"]].append(result)
print("medians")
for (name, clients), results in rounds.items():
    middle = lambda figure, results=results: statistics.median(map(figure, results))
    kind = "".join(kind for kind in ("-half", "-pipeline") if name.endswith(kind))
    bare = rounds.get(("floor" + kind, clients))
    beside = ""
    if bare and bare is not results:
        cpu = statistics.median(one["cpu_us"] / other["cpu_us"] for one, other in zip(results, bare))
        tail = lambda result: max(result["reads"]["p999_us"], result["writes"]["p999_us"])
        beside = f"beside the bare cluster {cpu:4.2f} times the CPU, {middle(tail) / middle(tail, bare):4.2f} times the p99.9"
    times = " ".join(f"{what} p50 {middle(lambda result: result[what]['p50_us']) / 1000:.1f} p99.9 {middle(lambda result: result[what]['p999_us']) / 1000:.0f} ms"
                     for what in ("reads", "writes"))
    print(f"{name:16} {clients:4} clients {middle(lambda result: result['done_per_second']):8.0f}/s  "
          f"{middle(lambda result: result['cpu_us'] or 0):6.1f} us CPU  {times}  {beside}")
PYTHON
}

for _ in $(seq "${ROUNDS:-1}"); do
  case ${1:-} in
    all)
      read -ra programs <<<"${PROGRAMS:-redis redis-cluster memory log buffered fjall}"
      together "${programs[@]}"
      for clients in $CLIENTS; do
        for name in floor "${programs[@]}"; do CLIENTS=$clients turn "$name" "$name"; done
        soon 3 # while fjall merges its tables
      done
      for name in floor "${programs[@]}"; do
        # With pipelines a Redis Cluster has no WAIT for each write.
        [[ $name = redis-cluster || $name = redis-synced || $name = fjall ]] || CLIENTS=32 turn "$name" "$name-pipeline" --pipeline "${PIPELINE:-16}"
      done
      ;;
    memory)
      start_floor
      # shellcheck disable=SC2086
      measure floor $bare
      stop
      [ -z "${OTHER:-}" ] || gramme other "$OTHER" memory
      gramme gramme "$GRAMME" memory
      ;;
    durable)
      start_redis --appendonly yes --appendfsync always
      measure redis-always --redis 127.0.0.1:17550
      stop
      [ -z "${OTHER:-}" ] || gramme other "$OTHER" fjall
      gramme gramme-fjall "$GRAMME" fjall
      gramme gramme-log "$GRAMME" log
      ;;
    cluster)
      start_redis_cluster
      # shellcheck disable=SC2086
      measure redis-cluster $waits
      stop
      rm -rf "${work:?}"/{0..5}
      ;;
    buffered)
      picture=${PICTURE:-buffered.svg}
      CLIENTS=32
      gramme durable "$GRAMME" log --rate "${RATE:-2000}"
      start buffered "$GRAMME" log
      buffer
      measure buffered --node $node --rate "${RATE:-2000}" --beside "$out/durable-32.json" --svg "$picture"
      stop
      rm -rf "${work:?}/buffered"
      sed -i 's/>durable-32</>durable</; s/>this run</>buffered</' "$picture"
      echo "the picture is in $picture"
      ;;
    days)
      picture=${PICTURE:-days.svg}
      CLIENTS=32
      TIME=${TIME:-60} gramme days "$GRAMME" log --rate "${RATE:-5000}" --days 5 --svg "$picture"
      sed -i 's/>this run</>gramme</' "$picture"
      echo "the picture is in $picture"
      ;;
    etcd)
      for clients in $CLIENTS; do
        scripts/beside-etcd.py --clients "$clients" --seconds "${TIME:-12}" --keys "${KEYS:-100000}" --size "${SIZE:-100}" --reads "${READS:-50}"
      done
      ;;
    half)
      CLIENTS=32
      together memory log
      for name in floor memory log; do
        turn $name $name
        turn $name $name-half --rate "$(python3 -c 'import json, sys; print(int(json.load(open(sys.argv[1]))["done_per_second"] / 2))' "$out/$name-32.json")"
      done
      ;;
    ring)
      CLIENTS=32
      TIME=${TIME:-60}
      start ring "$GRAMME" log
      "$GRAMME" bench --node $node --keys "${KEYS:-50000}" --seconds 1 >/dev/null 2>&1
      KEYS=${KEYS:-50000} measure ring --node $node --no-fill --rate "${RATE:-2000}" & load=$!
      run=$(date +%s)
      sleep $((TIME / 4))
      "$GRAMME" dev add --dir "$work/ring" >/dev/null 2>&1
      hash=$("$GRAMME" cluster plan --node $node --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["hash"])')
      began=$(date +%s)
      "$GRAMME" cluster commit "$hash" --node $node >/dev/null
      # Asks once a second, since each question takes as much of the processors as hundreds of operations.
      until "$GRAMME" transfers --node $node --json | python3 -c '
import json, sys
nodes = json.load(sys.stdin)["nodes"]
sys.exit(any(node["incoming"] or node["outgoing"] for node in nodes) or not any(node["bytes"] for node in nodes))'
      do soon 1; done
      ended=$(date +%s)
      wait $load
      echo "  the node had its share after $((ended - began)) s"
      around "$out/ring-32.json" $((began - run)) $((ended - run))
      stop
      rm -rf "${work:?}/ring"
      ;;
    faults)
      CLIENTS=32
      TIME=${TIME:-18}
      start faults "$GRAMME" log
      mapfile -t nodes < <(pgrep -P "$server")
      "$GRAMME" bench --node $node --keys "${KEYS:-100000}" --seconds 1 >/dev/null 2>&1
      (
        sleep $((TIME / 6)); kill -KILL "${nodes[1]}"
        sleep $((TIME / 3)); "$GRAMME" dev start 1 --dir "$work/faults" >/dev/null 2>&1
        sleep $((TIME / 6)); kill -STOP "${nodes[2]}"; sleep 3; kill -CONT "${nodes[2]}"
      ) &
      measure faults --node $node --no-fill
      stop
      rm -rf "${work:?}/faults"
      ;;
    scale)
      CLIENTS=32
      for KEYS in ${SCALE:-100000 1000000}; do
        start scale "$GRAMME" "${ENGINE:-log}"
        measure "$KEYS-keys" --node $node
        rss=$(($(ps -o rss= --ppid "$server" | paste -sd+)))
        stop
        disk=$(du -sk "$work/scale" | cut -f1)
        began=$(date +%s%N)
        start scale "$GRAMME" "${ENGINE:-log}"
        echo "  $((rss / 3072)) MiB of memory and $((disk / 3072)) MiB on disk for each node, serves $(($(date +%s%N) / 1000000 - began / 1000000)) ms after its start"
        stop
        rm -rf "${work:?}/scale"
      done
      ;;
    *)
      sed -n '2,/^set/{/^set/!p}' "$0"
      exit 2
      ;;
  esac
done
[ "${ROUNDS:-1}" = 1 ] || medians
