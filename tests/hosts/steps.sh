# The steps of docs/guides/deploy.md on the hosts of `network`. They have no service manager, so each
# unit's command is started directly, as its user. The `systemd` suite tests the units.
source "$(dirname "$0")/common.sh"
cd $scratch
hearth=$(realpath "$HEARTH_BIN")
node_binary=$(realpath "${HEARTH_NODE_BIN:-$hearth}")

java=(java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:ActiveProcessorCount=2 -XX:-UsePerfData
    -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
    --add-opens=java.base/{java.io,sun.nio.ch,jdk.internal.ref}=ALL-UNNAMED
    --add-exports={java.rmi/sun.rmi.{registry,server},java.management/com.sun.jmx.remote.security}=ALL-UNNAMED
    --add-exports=java.management.rmi/com.sun.jmx.remote.internal.rmi=ALL-UNNAMED
    -Dlogback.configurationFile="$scratch/logback.xml")

# Writes the example plan with only the matching hosts, and changes what one small machine needs.
write_plan() { # HOST_PATTERN
    "$hearth" init --example | awk -v RS= -v ORS='\n\n' -v hosts="name = \"($1)\"" '
        NR == 1 { print "plain_http = true" }
        /\[\[host\]\]/ {
            if ($0 !~ hosts) next
            match($0, /10\.[0-9.]+/)
            sub(/https:[^"]*/, "http://" substr($0, RSTART, RLENGTH) ":8080")
        }
        { print }' | sed '/^tls_/d' >plan.toml
    cat >>plan.toml <<'END'
[settings.auth]
dev_tokens = true

[settings.database]
# ScyllaDB's limits.
maximum_timestamp_fail_threshold = "3d"
partition_keys_in_select_fail_threshold = 100
in_select_cartesian_product_fail_threshold = 100
# The servers share this machine.
commitlog_segment_size = "8MiB"
commitlog_total_space = "128MiB"
file_cache_size = "64MiB"
concurrent_reads = 8
concurrent_writes = 8
native_transport_max_threads = 16
END
}

# Installs what the packages of Cassandra and the binary provide.
prepare_hosts() {
    local host
    cp -r "$here/../../target/cassandra/jars" "$here/../cluster/cassandra/logback.xml" .
    # The archive halves the time that the tool needs to start.
    printf '#!/bin/sh\nexec %s -Xmx128m -Duser.home=/tmp ${ARCHIVE:--XX:SharedArchiveFile}=%s -cp "%s" %s "$@"\n' \
        "${java[*]} -Xlog:disable" $scratch/nodetool.jsa "$scratch/jars/*" org.apache.cassandra.tools.NodeTool >nodetool
    for host in "${!address[@]}"; do
        on "$host" touch /usr/local/bin/hearth
        on "$host" mount --bind "$node_binary" /usr/local/bin/hearth
        echo '127.0.0.1 localhost' | on "$host" tee /etc/hosts >/dev/null
    done
    for host in "${servers[@]}"; do
        on "$host" install $scratch/nodetool --target-directory /usr/local/bin
        on "$host" systemd-sysusers --inline 'u cassandra' 2>/dev/null
        on "$host" install -d -o cassandra /var/lib/cassandra
    done
}

# Writes the folders, and gives the edges the key of the load's tokens.
write_folders() {
    local edge
    "$hearth" init plan.toml --out mesh >>"$logs/install.log"
    [ -d keys ] || "$hearth" admin keys init --dir keys --dev >/dev/null
    for edge in mesh/*/edge; do
        cp keys/dev.pem "$edge/"
    done
}

install_on() { # HOST...
    local host
    for host; do
        on "$host" "$scratch/mesh/$host/install.sh" >>"$logs/install.log" 2>&1
    done
}

# The kernel divides CPU time among sessions, so a busy server does not starve the other hosts.
start() { # HOST USER COMMAND...
    on "$1" setsid sh -c 'echo $$ >"$0" && exec "$@"' "$scratch/$1/$2.pid" \
        setpriv --reuid "$2" --regid "$2" --clear-groups \
        env LD_PRELOAD="${LD_PRELOAD:-$scratch/clock.so}" CLOCK_OFFSET="$scratch/$1/clock" "${@:3}" \
        </dev/null >>"$logs/$1-$2.log" 2>&1 &
}

start_unit() { # HOST UNIT ARGUMENT...
    local unit user
    unit=$(on "$1" sed "s/%i/${2#*@}/g" "/etc/systemd/system/${2/@*/@}.service")
    user=$(sed -n 's/^User=//p' <<<"$unit")
    on "$1" install -d -o "$user" -m 700 "/var/lib/$user"
    start "$1" "$user" $(sed -n 's/^ExecStart=//p' <<<"$unit") "${@:3}"
}

# Cassandra's threads poll with very short sleeps, which the timer slack lengthens to 3 ms.
start_server() ( # HOST
    echo 3000000 >/proc/$BASHPID/timerslack_ns
    start "$1" cassandra "${java[@]}" -Xms64m -Xmx"$heap" -XX:MaxDirectMemorySize=256m -Xss512k \
        -cp "/etc/cassandra:$scratch/jars/*" -Djava.io.tmpdir=/var/lib/cassandra -Duser.home=/var/lib/cassandra \
        -Djdk.attach.allowAttachSelf=true -Dcassandra-foreground=yes -Dcassandra.jmx.local.port=7199 \
        -Dcassandra.storagedir=/var/lib/cassandra -Dcassandra.memtable.row_overhead_size=180 \
        -Dcassandra.auth_bcrypt_gensalt_log2_rounds=4 -Dcassandra.test.flush_local_schema_changes=false \
        -Dcassandra.ring_delay_ms=5000 -Dcassandra.skip_wait_for_gossip_to_settle=0 \
        -Dcassandra.approximate_time_precision_ms=50 org.apache.cassandra.service.CassandraDaemon
)

accepts_clients() { # HOST
    : <>"/dev/tcp/${address[$1]}/9042"
}

all_servers_are_up() {
    [ "$(on "${servers[0]}" nodetool status | grep -c '^UN')" = ${#servers[@]} ]
}

wait_for_servers() {
    local host
    for host in "${servers[@]}"; do
        wait_for 600 accepts_clients "$host"
    done
    wait_for 300 all_servers_are_up
}

build_database() {
    local host verb first=${servers[0]} last=${servers[-1]}
    for host in "${servers[@]}"; do
        start_server "$host"
    done
    wait_for_servers
    on "$first" env ARCHIVE=-XX:ArchiveClassesAtExit nodetool status >>"$logs/install.log"
    wait_for 120 cql "$first" cassandra -e 'LIST ROLES'
    cql "$first" cassandra <mesh/secrets/replication.cql >>"$logs/install.log" 2>&1
    # Every server has all rows, so one repair covers them.
    on "$first" nodetool repair --full system_auth >>"$logs/install.log"
    cql "$first" cassandra <mesh/secrets/setup.cql >>"$logs/install.log" 2>&1
    cql "$last" "$(cat mesh/secrets/database-admin.password)" -e 'LIST ROLES' >>"$logs/install.log" 2>&1
    [[ $(cql "$last" cassandra -e 'LIST ROLES' 2>&1) == *'Bad credentials'* ]]
    for verb in apply check; do
        on eu-1 hearth admin schema $verb --config /etc/hearth/core.toml >>"$logs/install.log"
    done
    echo "the database is up after $SECONDS s"
}

is_ready() { # HOST PORT
    curl --silent --fail-with-body --max-time 5 "http://${address[$1]}:$2/readyz"
}
