# Shared by the scripts in this directory.

fail() { # MESSAGE
    echo "$1" >&2
    exit 1
}

# Repeats a command until it succeeds, for at most five minutes. The pauses grow, because frequent
# calls of kubectl take CPU time from the database and the pods.
eventually() { # COMMAND...
    local output pause=0 deadline=$((SECONDS + 300))
    until output=$("$@" 2>&1); do
        [ $SECONDS -lt $deadline ] || fail "timed out: $*"$'\n'"$output"
        sleep $((pause < 4 ? ++pause : pause))
    done
}

# Builds an image and loads it into the node's container runtime.
build_image() { # NAME BUILDAH_ARGUMENT...
    local archive=$CLUSTER_DIR/image.tar
    export STORAGE_DRIVER=vfs
    rm -f "$archive"
    buildah bud --quiet --pull-never --isolation chroot --tag "$@" >/dev/null
    buildah push --quiet "$1" "docker-archive:$archive:$1"
    ctr --namespace k8s.io images import "$archive" >/dev/null
}
