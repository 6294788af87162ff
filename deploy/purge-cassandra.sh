#!/usr/bin/env bash
# Purges a zone on Cassandra: runs `hearth admin purge` and the commands that it prints, restarts
# the servers one at a time, and confirms the compaction. See docs/guides/database.md#purging.
#
#   purge-cassandra.sh ZONE SERVER...
#
#   ADMIN_URL       the admin endpoint of a core in the zone
#   TOKEN_FILE      the file with its admin token
#   HEARTH          the program [hearth]
#   ON_SERVER       called with a server and a shell command to run there [ssh -o BatchMode=yes]
#   RESTART         restarts Cassandra on a server [sudo systemctl restart cassandra]
#   WAIT_SECONDS    the time that a server may need to restart [900]
set -euo pipefail

fail() {
    echo "purge-cassandra: $*" >&2
    exit 1
}

if [ $# -lt 2 ] || [ -z "${ADMIN_URL:-}" ] || [ -z "${TOKEN_FILE:-}" ]; then
    sed -n '2,/^set /s/^# \?//p' "$0" >&2
    exit 2
fi
zone=$1
servers=("${@:2}")
read -ra remote <<<"${ON_SERVER:-ssh -o BatchMode=yes}"

purge() {
    "${HEARTH:-hearth}" admin purge --zone "$zone" --admin "$ADMIN_URL" --token-file "$TOKEN_FILE" "$@"
}

on() { # SERVER COMMAND
    echo "$1: $2" >&2
    "${remote[@]}" "$1" "$2" </dev/null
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
    on "$1" "nodetool status $keyspace" | awk '
        /^Datacenter:/ { datacenter = $2 }
        /^[UD?][NLJM] / {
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

restore_grace_periods() {
    local command
    for command in "${commands[@]}"; do
        if [[ $command =~ gc_grace_seconds\ =\ [0-9] ]]; then
            on_any "$command" || echo "purge-cassandra: no core can start until you run: $command" >&2
        fi
    done
}

# On CQL this exits with 1, and prints commands only if every other step has succeeded.
output=$(purge) || true
run=$(sed -n 's/^#.* --run //p' <<<"$output")
mapfile -t commands < <(grep -E '^(nodetool|cqlsh) ' <<<"$output")
[ ${#commands[@]} != 0 ] || fail "the purge did not reach the compaction"
keyspace=$(printf '%s\n' "${commands[@]}" | sed -n 's/^nodetool compact //p')

# A server that is left out would keep the data that the attestations declare purged.
ids=()
for server in "${servers[@]}"; do
    on "$server" '! command -v scylla' || fail "$server is unreachable, or runs ScyllaDB"
    ids+=("$(on "$server" 'nodetool info' | awk '$1 == "ID" { print $3 }')")
done
expected=$(printf 'UN %s\n' "${ids[@]}" | sort)
sees_exactly_the_servers "${servers[0]}" ||
    fail "name each server of $keyspace once, and start those that are down; see nodetool status $keyspace"

trap restore_grace_periods EXIT
for command in "${commands[@]}"; do
    if [[ $command == cqlsh* ]]; then
        on_any "$command" || fail "no server could run: $command"
    else
        for server in "${servers[@]}"; do
            on "$server" "$command" || fail "$server could not run: $command"
        done
    fi
done
trap - EXIT

# A restart discards the commit log. A drained server accepts no clients until it has restarted.
for server in "${servers[@]}"; do
    wait_for sees_exactly_the_servers "$server"
    on "$server" 'nodetool drain' || fail "$server may be partly drained: restart it"
    on "$server" "${RESTART:-sudo systemctl restart cassandra}" || fail "$server is drained: restart it"
    wait_for accepts_clients "$server"
done

wait_for sees_exactly_the_servers "${servers[0]}"
purge --compacted --run "$run"
