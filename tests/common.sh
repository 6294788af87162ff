# Shared by tests/all, tests/soak and .ci/run. Source it from the repository root.
# See docs/internals/testing.md.

# Every cargo command gets these arguments, so that they all share one build.
cargo_args=(--workspace --features hearth/full --locked)

target=${CARGO_TARGET_DIR:-$PWD/target}
tools=$PWD/target/tools
export PATH=$tools/bin:$PATH
# If this is unset, every test process runs cargo to locate the binary.
export HEARTH_BIN=${HEARTH_BIN:-$target/debug/hearth}
[ -z "${HEARTH_SEED:-}" ] || export PROPTEST_RNG_SEED=$HEARTH_SEED

export HEARTH_SKIP_LOG=${HEARTH_SKIP_LOG:-${TMPDIR:-/tmp}/hearth-skipped-$$}

has() {
    command -v "$1" >/dev/null
}

has_node() {
    printf 'v20.19\n%s\n' "$(node --version 2>/dev/null)" | sort --check=quiet --version-sort
}

# Records that something could not be tested here. With HEARTH_CI set, that is a failure.
skip() { # REASON
    printf 'SKIPPED: %s\n' "$1"
    printf '%s\n' "$1" >>"$HEARTH_SKIP_LOG"
    [ -z "${HEARTH_CI:-}" ]
}

SECONDS=0
results=()

# Runs a command, records its duration and returns its exit code. Bash ignores `set -e` inside the
# command, so a function used as a step must chain its commands with `&&`.
step() { # NAME COMMAND...
    local name=$1 started=$SECONDS code=0 verdict=ok
    shift
    printf '\n==> %s\n' "$name"
    "$@" </dev/null || { code=$? verdict=FAILED; }
    printf '==> %s: %s, %d s\n' "$name" "$verdict" $((SECONDS - started))
    results+=("$(printf '%-20s %-6s %5d s' "$name" "$verdict" $((SECONDS - started)))")
    return $code
}

summary() {
    [ ${#results[@]} != 0 ] || return 0
    printf '\n'
    printf '%s\n' "${results[@]}"
    printf '%-27s %5d s\n' total $SECONDS
    [ ! -f "$HEARTH_SKIP_LOG" ] || sort -u "$HEARTH_SKIP_LOG" | sed 's/^/SKIPPED: /'
    rm -f "$HEARTH_SKIP_LOG"
}
trap summary EXIT

tidy() {
    cargo test "${cargo_args[@]}" --quiet --test tidy
}

build() {
    cargo test "${cargo_args[@]}" --tests --no-run 2>&1 | sed '/^ *Executable /d'
}

# Runs every Rust test that has no `#[ignore]`.
rust_tests() {
    if has cargo-nextest; then
        # The `tidy` step parses the source tree once. Here each of its tests would parse it again.
        cargo nextest run "${cargo_args[@]}" --tests --filterset 'not binary(=tidy)'
    else
        cargo test "${cargo_args[@]}" --tests --no-fail-fast --quiet
    fi
}

npm_packages() {
    [ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --ignore-scripts
}

# Prints "SUITE TEST" for each test marked `#[ignore = "TIER: SUITE"]`. tests/tidy/tiers.rs checks
# that every `#[ignore]` has this form.
ignored_tests() { # TIER
    find . \( -name target -o -name node_modules -o -name '.?*' \) -prune -o -name '*.rs' -print0 |
        xargs -0 sed -nE "/^ *#\[ignore = \"$1: /{N;s/.*: ([a-z0-9-]+)\".*fn ([a-z0-9_]+).*/\1 \2/p;}" |
        sort
}

suites() { # TIER
    ignored_tests "$1" | cut -d' ' -f1 | uniq
}

# Runs the ignored tests of a suite one at a time. This uses `cargo test` even if nextest is
# installed, because the tests of a suite may share a server within one process.
run_suite() { # TIER SUITE
    local names
    names=$(ignored_tests "$1" | sed -n "s/^$2 //p")
    [ -n "$names" ] || { echo "no test is marked \"$1: $2\"" >&2 && return 1; }
    # Hide the test binaries that contain no test of this suite, and fail if a test did not run.
    cargo test "${cargo_args[@]}" --tests --no-fail-fast -- --ignored --test-threads 1 $names 2>&1 |
        awk -v wanted="$(wc -l <<<"$names")" '
            /^test result: / { ran += $4 + $6; if ($4 + $6 == 0) next }
            /^ *(Running|Finished) |^running 0 tests|^$/ { next }
            { print; fflush() }
            END { if (ran != wanted) { print "ran " ran + 0 " of " wanted " tests"; exit 1 } }'
}

# Installs the Debian packages whose programs are missing. This needs root.
debian_packages() { # PROGRAM=PACKAGE[,PACKAGE]...
    local wanted packages missing=()
    for wanted; do
        packages=${wanted#*=}
        PATH=$PATH:/usr/sbin has "${wanted%%=*}" || missing+=(${packages//,/ })
    done
    [ ${#missing[@]} != 0 ] || return 0
    if [ "$(id -u)" != 0 ] || ! has apt-get; then
        skip "tests that need these Debian packages: ${missing[*]}"
        return
    fi
    echo "installing ${missing[*]}"
    apt-get update -qq && DEBIAN_FRONTEND=noninteractive \
        apt-get install -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# Installs SeaweedFS into target/tools. Debian does not package it.
install_seaweedfs() {
    ! has weed || return 0
    if ! has micromamba; then
        skip "tests of S3 Object Lock: install SeaweedFS or micromamba"
        return
    fi
    mkdir -p "$tools/bin"
    micromamba create --quiet --yes --prefix "$tools/seaweedfs" -c conda-forge seaweedfs=4.18 &&
        ln -sf ../seaweedfs/bin/weed "$tools/bin/"
}

install_prometheus() {
    debian_packages prometheus=prometheus amtool=prometheus-alertmanager
}

# Installs Kubernetes, Helm and Docker Compose into target/tools.
install_kubernetes() {
    local prefix=$tools/kubernetes
    debian_packages catatonit=catatonit jq=jq systemd-analyze=systemd || return
    PATH=$prefix/bin:$PATH
    [ -x "$prefix/bin/coredns" ] || ! has micromamba ||
        micromamba create --quiet --yes --prefix "$prefix" -c conda-forge coredns=1.8 docker-compose=5.5 \
            etcd=3.4 kubernetes-client=1.34 kubernetes-helm=4.2 kubernetes-server=1.34
}

# Runs a command beside a temporary cluster. See tests/kubernetes/cluster.
with_kubernetes() { # api|node COMMAND...
    install_kubernetes || return
    if [ "$(id -u)" != 0 ] || ! has kube-apiserver; then
        skip "tests of the Helm chart need root, and Kubernetes or micromamba"
        return
    fi
    tests/kubernetes/cluster "$@"
}

suite_packaging() {
    with_kubernetes api tests/kubernetes/lint
}

# Installs the servers and clients that the ignored tests start. The tests fetch Cassandra, Kafka,
# OpenSearch and S3Proxy from Maven Central themselves.
install_servers() {
    install_seaweedfs || return
    install_prometheus || return
    debian_packages clamd=clamav-daemon curl=curl firefox-esr=firefox-esr ip=iproute2 \
        javac=default-jdk-headless mkfs.ext4=e2fsprogs mvn=maven nats-server=nats-server \
        mosquitto_pub=mosquitto-clients,python3-paho-mqtt \
        nginx=nginx-light npm=nodejs,npm openssl=openssl python3=python3-venv \
        pkcs11-tool=opensc redis-server=redis-server softhsm2-util=softhsm2 valgrind=valgrind \
        "${HEARTH_CHROMIUM:-chromium}=chromium,fonts-noto-core,fonts-noto-color-emoji"
}

# Installs missing Rust tools into target/tools: prebuilt from conda-forge if micromamba is
# available, otherwise from source.
rust_tools() { # NAME=VERSION...
    local wanted missing=()
    for wanted; do
        has "${wanted%=*}" || missing+=("$wanted")
    done
    [ ${#missing[@]} != 0 ] || return 0
    if has micromamba; then
        # One prefix per tool, because `create` replaces the contents of a prefix.
        mkdir -p "$tools/bin"
        for wanted in "${missing[@]}"; do
            micromamba create --quiet --yes --prefix "$tools/${wanted%=*}" -c conda-forge "$wanted" &&
                ln -sf "../${wanted%=*}/bin/${wanted%=*}" "$tools/bin/" || return
        done
    else
        cargo install --locked --root "$tools" "${missing[@]/=/@}"
    fi
}
