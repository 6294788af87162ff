# Shared by the scripts of the `hosts` suite.
set -euo pipefail
export PATH=$PATH:/usr/sbin
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
logs=$(realpath -m "$here/../../target/hosts")
scratch=/run/hosts

# The hosts of `hearth init --example`, and a second core for eu-west.
declare -A address=(
    [eu-1]=10.1.0.11 [eu-2]=10.1.0.12 [eu-3]=10.1.0.13
    [us-1]=10.2.0.11 [us-2]=10.2.0.12
    [ap-1]=10.3.0.11 [ap-2]=10.3.0.12
)

on() { # HOST COMMAND...
    nsenter --target "$(cat "$scratch/$1/pid")" --net --mount "${@:2}"
}

cql() { # HOST PASSWORD ARGUMENT...
    on "$1" env SSL_CERTFILE=/etc/cassandra/hearth/ca.pem "$(command -v cqlsh)" --ssl "${address[$1]}" \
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
