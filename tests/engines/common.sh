# Shared by the scripts in this directory. Source it from the repository root.
source tests/kubernetes/common.sh
export PATH=$PATH:/usr/sbin

tools=$PWD/target/tools
debian=$tools/debian-systemd
jars=$PWD/target/cassandra/jars
password='correct horse battery staple'

# Installs what the tests need, and then runs the calling script again in a box, which has no network.
enter_box() { # INSTALL_FUNCTION ARGUMENT...
    [ -z "${BOX_DIR:-}" ] || return 0
    source tests/common.sh
    [ "$(id -u)" = 0 ] || { skip "tests of Compose and systemd need root"; exit; }
    debian_packages catatonit=catatonit curl=curl debootstrap=debootstrap ip=iproute2 java=default-jdk-headless \
        jq=jq mvn=maven openssl=openssl pebble=pebble
    if [ ! -d "$debian" ]; then
        rm -rf "$debian.new" && mkdir -p "$tools"
        debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,sudo,ca-certificates bookworm \
            "$debian.new" >/dev/null
        mv "$debian.new" "$debian"
    fi
    if ! cmp --quiet tests/cluster/cassandra/pom.xml "$jars/pom.xml"; then
        rm -rf "$jars"
        mvn -B -q --strict-checksums -f tests/cluster/cassandra/pom.xml dependency:copy-dependencies \
            -DincludeScope=runtime -DoutputDirectory="$jars"
        cp tests/cluster/cassandra/pom.xml "$jars/"
    fi
    "$1"
    tests/engines/box "tests/engines/${0##*/}" "${@:2}"
    exit
}

check() { # FUNCTION
    local started=$SECONDS
    "$1"
    echo "ok, $((SECONDS - started)) s: ${1//_/ }"
}

equal() { # ACTUAL EXPECTED
    [ "$1" = "$2" ] || fail "line ${BASH_LINENO[0]}: expected '$2', got '$1'"
}

prints() { # TEXT COMMAND...
    local output
    output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || fail "expected '$1' from ${*:2}: $output"
}

fails() { # COMMAND...
    ! "$@" >/dev/null 2>&1 || fail "expected a failure of $*"
}

# Starts an ACME server at https://ADDRESS:14000/dir, for which every name is 127.0.0.1. Clients trust
# its API with $BOX_DIR/pebble.pem.
start_pebble() { # ADDRESS
    local api=$BOX_DIR/pebble
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout "$api.key" \
        -addext "subjectAltName=IP:$1" -addext basicConstraints=CA:FALSE -out "$api.pem" 2>/dev/null
    jq -n --arg api "$api" '{pebble: {listenAddress: ":14000", managementListenAddress: ":15000", tlsPort: 443,
        certificate: "\($api).pem", privateKey: "\($api).key"}}' >"$api.json"
    PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config "$api.json" -dnsserver 127.0.0.1:8053 &>"$api.log" &
    eventually curl --silent --fail --cacert "$api.pem" --output "$BOX_DIR/root.pem" "https://$1:15000/roots/0"
}

start_dns() {
    pebble-challtestsrv -dns01 127.0.0.1:8053 -http01 '' -https01 '' -tlsalpn01 '' -defaultIPv6 '' &>/dev/null &
}

# Calls the API at $url, as the user of $token. With a body, it sends a POST request.
api() { # PATH [JSON]
    curl --silent --show-error --fail-with-body --max-time 20 --cacert "$BOX_DIR/root.pem" --connect-to ::127.0.0.1: \
        ${token:+--header "authorization: Bearer $token"} ${2:+--json "$2"} "$url$1"
}

log_in() { # TENANT
    token=$(token='' api /v1/login "{\"tenant\": \"$1\", \"username\": \"ann\", \"password\": \"$password\",
        \"device_id\": \"test\"}" | jq --raw-output .token)
}

# Creates the first admin with the last set-up link in the text, and a group. Sets $token and $group.
set_up() { # TENANT TEXT
    local code
    code=$(grep --only-matching '#setup=[A-Za-z0-9_-]*' <<<"$2" | tail -n 1 | cut -d= -f2)
    token='' api /v1/accounts "{\"tenant\": \"$1\", \"code\": \"$code\", \"username\": \"ann\",
        \"password\": \"$password\"}" >/dev/null
    log_in "$1"
    group=$(api /v1/groups '{"name": "test", "members": []}' | jq --raw-output .conversation_id)
    sent=0
}

# Sends the next message with RETRY, such as `eventually`, or else exactly once. Then checks that the
# history has all messages so far.
send() { # [RETRY]
    sent=$((sent + 1))
    "$@" api /v1/messages "{\"conversation_id\": \"$group\", \"client_msg_id\": \"$sent\", \"body\": \"$sent\"}" >/dev/null
    equal "$(api "/v1/conversations/$group/messages" | jq --raw-output '.messages[].body // empty' | sort -n)" "$(seq $sent)"
}

sends_burst() {
    api /v1/limits | jq .sends_burst
}
