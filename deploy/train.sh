#!/usr/bin/env bash
# Runs the workload for which build_trained.sh optimises Anser: deploy/train.sh BINARY [PORT]
#
# The compiler optimises code that never ran for size, so the workload covers every common path. It deliberately
# differs from the benchmarks in its clients, mixes and sizes. Its three nodes listen on 127.0.0.1, at PORT (17400)
# and the five ports after it, and need 4 GB in the temporary directory.
set -euo pipefail

anser=${1:?usage: deploy/train.sh BINARY [PORT]}
port=${2:-17400}
readonly STARTUP_SECONDS_MAX=120 PHASE_SECONDS=4 CLIENTS=24 REDIS_ROUNDS=150 HTTP_ROUNDS=200 COMPACTION_ROUNDS_MAX=30

work=$(mktemp -d)
cluster=
trap 'stop_cluster; rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
export ANSER_PROFILE=$work/cluster/client.toml

fail() {
    echo "train.sh: $1" >&2
    exit 1
}

# start_cluster REQUEST_THREADS. The low memory limit makes the nodes flush and compact soon.
start_cluster() {
    ANSER_LIMITS_MEMORY=192MiB ANSER_LIMITS_REQUEST_THREADS=$1 \
        "$anser" dev --port "$port" --dir "$work/cluster" > "$work/log" 2>&1 &
    cluster=$!
    local deadline=$((SECONDS + STARTUP_SECONDS_MAX))
    until "$anser" put started yes --consistency all > "$work/put" 2>&1; do
        if [ "$SECONDS" -ge "$deadline" ] || ! kill -0 "$cluster" 2> /dev/null; then
            fail "the cluster did not start: $(cat "$work/log" "$work/put")"
        fi
        sleep 1
    done
}

# The nodes write their counts when they exit.
stop_cluster() {
    [ -n "$cluster" ] || return 0
    kill "$cluster" 2> /dev/null || true
    wait "$cluster" || true
    cluster=
}

bench() { "$anser" bench --seconds "$PHASE_SECONDS" --timeout 60s "$@" > /dev/null; }

# concurrently COUNT COMMAND...: runs COUNT copies of a command, each with its number in $client.
concurrently() {
    local count=$1 client pid pids=()
    shift
    for ((client = 0; client < count; client++)); do
        "$@" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
}

# Runs a client in its own keyspace, since it verifies its writes.
tenant() { bench --keyspace "tenant$client" --keys 500 --value-bytes $((30 + 20 * client)) "$@"; }

# redis_client DATABASE: sends the commands of a cache, a session store and a queue, in short pipelines.
redis_client() {
    local socket round key line
    exec {socket}<> "/dev/tcp/127.0.0.1/$((port + 2 * (client % 3)))"
    for ((round = 0; round < REDIS_ROUNDS; round++)); do
        key=$client:$((round % 20))
        encode "SELECT $1" "SET page:$key content-$round EX 600" "GET page:$key" "GET page:0:0" "INCR views:$key" \
            "MGET page:1:1 absent" "HSET user:$key name user-$round" "HGETALL user:$key" "SET flag:$key on" \
            "RPUSH jobs:$client $round" "LPOP jobs:$client" "SADD tags:$key $round" "ZADD scores:$client $round $key" \
            "ZRANGE scores:$client 0 4" "EXPIRE user:$key 600" "DEL flag:$key" PING >&"$socket"
        line=
        while [[ $line != +PONG* ]]; do
            read -r -t 60 -u "$socket" line || fail "the Redis gateway did not reply"
            # Other errors, such as timeouts on a busy machine, do no harm.
            [[ $line != -ERR* ]] || fail "the Redis gateway replied: $line"
        done
    done
}

# Prints each argument as a command in RESP.
encode() {
    local command word words text=
    for command; do
        read -r -a words <<< "$command"
        text+="*${#words[@]}"$'\r\n'
        for word in "${words[@]}"; do text+="\$${#word}"$'\r\n'"$word"$'\r\n'; done
    done
    printf %s "$text"
}

# Appends to a group, and reads its keys and its latest page, on one connection.
http_client() {
    local socket round request line path=/v1/kv/events
    local head=$' HTTP/1.1\r\nHost: 127.0.0.1\r\nUser-Agent: train.sh\r\n'
    exec {socket}<> "/dev/tcp/127.0.0.1/$((port + 1 + 2 * (client % 3)))"
    for ((round = 0; round < HTTP_ROUNDS; round++)); do
        request="PUT $path/{$client}$round$head"$'Content-Length: 5\r\n\r\nevent'
        request+="GET $path/{$client}$round$head"$'\r\n'
        request+="GET $path?group=$client&reverse=true&limit=12&values=true$head"$'\r\n'
        request+="GET $path?group=$client&from=$round&limit=5$head"$'\r\n'
        # The reply to this unknown route marks the end of the round.
        printf %s "${request}HEAD /v1/end$head"$'\r\n' >&"$socket"
        line=
        while [[ $line != *'HTTP/1.1 404'* ]]; do
            read -r -t 60 -u "$socket" line || fail "the HTTP API did not reply"
            [[ $line != *'HTTP/1.1 400'* ]] || fail "the HTTP API refused a request"
        done
    done
}

has_compacted() {
    local socket metrics
    exec {socket}<> "/dev/tcp/127.0.0.1/$((port + 1))"
    printf 'GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n' >&"$socket"
    metrics=$(cat <&"$socket")
    exec {socket}>&-
    grep -q '^anser_compactions_total.* [1-9]' <<< "$metrics"
}

small=(--keys 20000 --value-bytes 240)
start_cluster 1
"$anser" keyspace create db1 --mode linearizable > /dev/null
for keyspace in documents files $(seq -f tenant%g 0 $((CLIENTS - 1))); do
    "$anser" keyspace create "$keyspace" > /dev/null
done

echo "training: one busy client, one light client, and $CLIENTS clients"
bench "${small[@]}" --workload a --concurrency 96 --load
bench "${small[@]}" --workload f --concurrency 2
bench "${small[@]}" --workload d --concurrency 24
bench "${small[@]}" --workload c --concurrency 12 --consistency one
concurrently "$CLIENTS" tenant --workload b --concurrency 1 --load
concurrently "$CLIENTS" tenant --workload a --concurrency 2

echo "training: a linearizable keyspace"
bench --keyspace db1 --keys 5000 --value-bytes 60 --workload a --concurrency 40 --load
bench --keyspace db1 --keys 5000 --value-bytes 60 --workload f --concurrency 8

echo "training: the Redis gateway, in both modes"
concurrently "$CLIENTS" redis_client 0
concurrently "$CLIENTS" redis_client 1

echo "training: the HTTP API, ranges and a watch"
"$anser" keyspace create events --grouped > /dev/null
timeout "$PHASE_SECONDS" "$anser" watch events/0 --group > /dev/null &
concurrently "$CLIENTS" http_client

echo "training: flushes, compaction and large values"
documents=(--keyspace documents --keys 50000 --value-bytes 1500 --workload a --distribution uniform --concurrency 48)
bench "${documents[@]}" --load
rounds=0
until has_compacted; do
    [ $((rounds += 1)) -le "$COMPACTION_ROUNDS_MAX" ] || fail "the nodes did not compact"
    bench "${documents[@]}"
done
bench --keyspace files --keys 400 --value-bytes 70000 --workload b --concurrency 6 --load

echo "training: recovery, several request threads, and a scan"
stop_cluster
start_cluster 3
concurrently 6 tenant --workload b --concurrency 8
bench "${documents[@]}"
"$anser" scan > /dev/null
