#!/bin/sh
# Creates the files that the nodes in compose.yaml need: the CA, certificates, keys, nodes.toml and each node's configuration.
# A later run keeps the CA and the token keys. docs/guides/deploy.md describes the same steps for a real deployment.
#
#   prepare.sh FOLDER WORLD
set -eu
folder=$1 world=$2
umask 077
mkdir -p "$folder"
sed 's/^name = "demo"$/&\naccounts = true/' "$world" > "$folder/world.new"
cd "$folder"
mv world.new world.toml

[ -f ca/ca.pem ] || hearth admin ca init --dir ca
hearth admin keys init --dir keys
[ -s admin.token ] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' > admin.token

cat > services.toml <<END
dir = "/var/lib/hearth/services"
[push]
[search]
[media]
[hooks]
[moderation]
[compliance]
END

# Running nodes watch nodes.toml, so they must not see a part of it.
: > nodes.new
node() { # region role name host
    home=$1-$2-$3
    hearth admin ca issue --force --days 1825 --dir ca --node "$1/$2/$3" --world world.toml --out "$home"
    printf '[[node]]\nid = "%s/%s/%s"\nmesh = "%s:7400"\n' "$1" "$2" "$3" "$4" >> nodes.new
    printf 'node = "%s/%s/%s"\nworld = "../world.toml"\nnodes = "../nodes.toml"\n' "$1" "$2" "$3" > "$home/config.toml"
    printf '[admin]\nbind = "0.0.0.0:9400"\ntoken_file = "../admin.token"\n' >> "$home/config.toml"
}

datacenter() { # region port; the datacenter and its server are named after the region
    node "$1" core 1 "$1-core-1"
    node "$1" core 2 "$1-core-2"
    node "$1" worker 1 "$1-worker"
    printf '[services]\nfile = "../services.toml"\n' >> "$1-worker-1/config.toml"
    for name in core-1 core-2 worker-1; do
        cat >> "$1-$name/config.toml" <<END
[store]
contact_points = ["eu-west-store:9042", "us-east-store:9042", "ap-south-store:9042"]
datacenters = { eu-west = "eu-west", us-east = "us-east", ap-south = "ap-south" }
# One server per datacenter is enough for a demo. In production, use three and set replication_factor = 3.
replication_factor = 1
startup_timeout_s = 300
END
    done
    node "$1" edge 1 "$1-edge"
    # The edge's URL as seen from the Docker host.
    printf 'url = "http://127.0.0.1:%s"\n' "$2" >> nodes.new
    printf '[auth]\nkeys = "../keys"\n' >> "$1-edge-1/config.toml"
    printf '[redis]\nzones = { global = ["%s-redis:6379"] }\n' "$1" >> "$1-edge-1/config.toml"
}

datacenter eu-west 8081
datacenter us-east 8082
datacenter ap-south 8083
mv nodes.new nodes.toml
