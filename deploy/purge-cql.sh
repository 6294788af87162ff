#!/usr/bin/env bash
# Purges a zone on Cassandra or ScyllaDB: runs `hearth admin purge` and the commands that it prints,
# restarts the servers one at a time, and confirms the compaction. See docs/guides/database.md#purging.
#
#   purge-cql.sh ZONE SERVER...
#
#   ADMIN_URL       the admin endpoint of a core in the zone
#   TOKEN_FILE      the file with its admin token
#   HEARTH          the program [hearth]
#   ON_SERVER       called with a server and a shell command to run there [ssh -o BatchMode=yes]
#   RESTART         restarts a server [sudo systemctl restart cassandra, or scylla-server]
#   CONTAINER       the database's container in Kubernetes. If set, each SERVER is a pod, given as
#                   NAMESPACE/POD or NAMESPACE/POD/CONTEXT, and kubectl replaces ON_SERVER and RESTART
#   WAIT_SECONDS    the time that a server may need to restart [900]
#   COMPACTION_SECONDS
#                   on ScyllaDB, the time within which all servers must compact. The script first
#                   waits as long, so that no deletion that the repair misses can expire [3600]
set -euo pipefail

fail() {
    echo "purge-cql: $*" >&2
    exit 1
}

if [ $# -lt 2 ] || [ -z "${ADMIN_URL:-}" ] || [ -z "${TOKEN_FILE:-}" ]; then
    sed -n '2,/^set /s/^# \?//p' "$0" >&2
    exit 2
fi
zone=$1
servers=("${@:2}")
read -ra remote <<<"${ON_SERVER:-ssh -o BatchMode=yes}"
compaction_seconds=${COMPACTION_SECONDS:-3600}
# Covers the difference between the clocks, and the time to restore the settings.
margin_seconds=300
# The command that limits the time of a remote call, if any.
limit=()

purge() {
    "${HEARTH:-hearth}" admin purge --zone "$zone" --admin "$ADMIN_URL" --token-file "$TOKEN_FILE" "$@"
}

kubectl_on() { # SERVER VERB ARGUMENT...
    local namespace pod context
    IFS=/ read -r namespace pod context <<<"$1"
    "${limit[@]}" kubectl "$2" ${context:+--context "$context"} --namespace "$namespace" "pod/$pod" "${@:3}"
}

on() { # SERVER COMMAND
    echo "$1: $2" >&2
    if [ -n "${CONTAINER:-}" ]; then
        kubectl_on "$1" exec --container "$CONTAINER" -- sh -c "$2"
    else
        "${limit[@]}" "${remote[@]}" "$1" "$2" </dev/null
    fi
}

restart() { # SERVER
    if [ -n "${CONTAINER:-}" ]; then
        kubectl_on "$1" delete --wait=false
    else
        on "$1" "${RESTART:-sudo systemctl restart $unit}"
    fi
}

# Like `on`, but fails at the time `compacted_by` if that is set.
in_time() { # SERVER COMMAND
    local limit=()
    if [ -n "${compacted_by:-}" ]; then
        limit=(timeout $((compacted_by > SECONDS ? compacted_by - SECONDS : 1)))
    fi
    on "$@" || {
        [ $? != 124 ] || echo "purge-cql: repeat it with more COMPACTION_SECONDS" >&2
        return 1
    }
}

on_any() { # COMMAND
    local server
    for server in "${servers[@]}"; do
        if on "$server" "$1"; then return 0; fi
    done
    return 1
}

wait_for() { # COMMAND...
    local deadline=$((SECONDS + ${WAIT_SECONDS:-900}))
    until "$@"; do
        [ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*"
        sleep 5
    done
}

# Prints the state and host ID of each server in the datacenters that replicate the keyspace.
replicas() { # SERVER
    on "$1" "$status" | awk '
        /^Datacenter:/ { datacenter = $2 }
        /^[UDX?][NLJM] / {
            # The columns depend on num_tokens, but the host ID always follows the ownership.
            for (id = 3; id < NF && length($id) != 36; id++) continue
            servers[datacenter] = servers[datacenter] $1 " " $id "\n"
            if ($(id - 1) !~ /^0[.,]0%$/) is_used[datacenter]
        }
        END { for (datacenter in is_used) printf "%s", servers[datacenter] }' | sort
}

sees_exactly_the_servers() { # SERVER
    [ "$(replicas "$1")" = "$expected" ]
}

accepts_clients() { # SERVER
    [ "$(on "$1" 'nodetool statusbinary' | tail -n 1)" = running ]
}

restore_settings() {
    local command limit=()
    for command in "${commands[@]}"; do
        if [[ $command =~ gc_grace_seconds\ =\ [0-9]|enabled=true ]]; then
            on_any "$command" || echo "purge-cql: you must still run: $command" >&2
        fi
    done
}

# On CQL this exits with 1, and prints commands only if every other step has succeeded.
output=$(purge) || true
run=$(sed -n 's/^#.* --run //p' <<<"$output")
mapfile -t commands < <(grep -E '^(nodetool|cqlsh|curl|sleep) ' <<<"$output")
[ ${#commands[@]} != 0 ] || fail "the purge did not reach the compaction"
keyspace=$(printf '%s\n' "${commands[@]}" | awk '/^nodetool compact / { print $NF }')
if [[ $output == *'nodetool cluster'* ]]; then
    # With tablets, ownership is reported only for a table.
    unit=scylla-server status="nodetool status $keyspace shard_log"
else
    unit=cassandra status="nodetool status $keyspace"
fi

# A server that is left out would keep the data that the attestations declare purged.
ids=()
for server in "${servers[@]}"; do
    info=$(on "$server" 'nodetool info') || fail "$server is unreachable"
    ids+=("$(awk '$1 == "ID" { print $3 }' <<<"$info")")
done
expected=$(printf 'UN %s\n' "${ids[@]}" | sort)
sees_exactly_the_servers "${servers[0]}" ||
    fail "name each server of $keyspace once, and start those that are down; see $status"

trap restore_settings EXIT
for command in "${commands[@]}"; do
    if [[ $command == sleep* ]]; then
        echo "waiting for $((compaction_seconds + margin_seconds)) s before the repair" >&2
        sleep $((compaction_seconds + margin_seconds))
    elif [[ $command =~ ^(cqlsh|curl|nodetool\ cluster) ]]; then
        # The first of these lowers a grace period, from when on later tombstones expire.
        if [[ $command == cqlsh* && $unit == scylla-server ]]; then
            : "${compacted_by:=$((SECONDS + compaction_seconds))}"
        fi
        on_any "$command" || fail "no server could run: $command"
    else
        for server in "${servers[@]}"; do
            in_time "$server" "$command" || fail "$server could not run: $command"
        done
    fi
done
trap - EXIT

# A restart discards the commit log. A drained server accepts no clients until it has restarted.
for server in "${servers[@]}"; do
    wait_for sees_exactly_the_servers "$server"
    on "$server" 'nodetool drain' || fail "$server may be partly drained: restart it"
    restart "$server" || fail "$server is drained: restart it"
    wait_for accepts_clients "$server"
done

wait_for sees_exactly_the_servers "${servers[0]}"
purge --compacted --run "$run"
