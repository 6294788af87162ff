# Shared by the scripts of the `hosts` suite.
set -euo pipefail
export PATH=$PATH:/usr/sbin
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
logs=$(realpath -m "$here/../../target/hosts")
scratch=/run/hosts

# The hosts of `hearth init --example`, and one that joins later.
declare -A address=([eu-3]=10.1.0.13)
for region in eu:1 us:2 ap:3; do
    for host in 1:11 2:12 db-1:21 db-2:22 db-3:23; do
        address[${region%:*}-${host%:*}]=10.${region#*:}.0.${host#*:}
    done
done

on() { # HOST COMMAND...
    nsenter --target "$(cat "$scratch/$1/pid")" --net --mount "${@:2}"
}

cql() { # HOST PASSWORD ARGUMENT...
    on "$1" env -u LD_PRELOAD SSL_CERTFILE=/etc/cassandra/hearth/ca.pem "$(command -v cqlsh)" --ssl "${address[$1]}" \
        --connect-timeout 60 --request-timeout 60 -u cassandra -p "$2" "${@:3}"
}

wait_for() { # SECONDS COMMAND...
    local deadline=$((SECONDS + $1))
    until "${@:2}" >"$scratch/attempt" 2>&1; do
        [ $SECONDS -lt $deadline ] ||
            { echo "timed out: ${*:2}: $(cat "$scratch/attempt"); see $logs" >&2 && return 1; }
        sleep 0.5
    done
}
