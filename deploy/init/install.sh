#!/bin/sh
# Installs the files of this folder, which `hearth init` has written. Run it as root on the folder's
# machine. It starts and restarts nothing.
#
#   install.sh [BINARY]    also installs BINARY as /usr/local/bin/hearth
set -eu
umask 022
fail() { echo "install.sh: $1" >&2 && exit 1; }

[ "$(id -u)" = 0 ] || fail 'run this as root'
binary=${1:+$(realpath -e "$1")}
cd "$(dirname "$0")"
for database in cassandra scylla; do
    [ ! -d $database ] || getent group $database >/dev/null || fail "install the $database package first"
done
[ ! -d systemd ] || [ -n "$binary" ] || [ -x /usr/local/bin/hearth ] ||
    fail '/usr/local/bin/hearth is missing: pass the path of the binary'

checksum() { sha256sum <"$1"; }

# Running nodes watch their files, so each is replaced atomically.
replace() { # MODE GROUP SOURCE TARGET
    install -D -m "$1" -g "$2" "$3" "$4.new"
    mv -f "$4.new" "$4"
    echo "installed $4"
}

# Keeps a file that was edited on this machine, or a copy of it if there is a new version.
put() { # MODE GROUP SOURCE TARGET
    record=/var/lib/hearth-install$4
    installed=$(cat "$record" 2>/dev/null) || installed=
    present=$([ ! -f "$4" ] || checksum "$4")
    # The renewal of a certificate is no edit.
    case $4 in */node.pem | */node.key.pem) present=$installed ;; esac
    if [ ! -f "$4" ] || { [ "$present" = "$installed" ] && ! cmp -s "$3" "$4"; }; then
        replace "$@"
    elif cmp -s "$3" "$4"; then
        chmod "$1" "$4" && chown "root:$2" "$4"
    elif [ "$(checksum "$3")" = "$installed" ]; then
        echo "kept $4, which was edited on this machine"
    else
        copy=$4.$(date +%Y%m%dT%H%M%S)
        cp -p "$4" "$copy"
        echo "saved the previous $4 as $copy"
        replace "$@"
    fi
    checksum "$3" | install -D -m 600 /dev/stdin "$record"
}

# Only root and the group can read the files.
put_all() { # GROUP DIRECTORY PATH...
    group=$1 directory=$2
    shift 2
    find "$@" -type f | sort | while IFS= read -r file; do
        put 640 "$group" "$file" "$directory/$file"
    done
}

[ -z "$binary" ] || cmp -s "$binary" /usr/local/bin/hearth || replace 755 root "$binary" /usr/local/bin/hearth
if [ -d systemd ]; then
    put 644 root systemd/hearth.sysusers /etc/sysusers.d/hearth.conf
    systemd-sysusers /etc/sysusers.d/hearth.conf
    for unit in systemd/*.service; do
        put 644 root "$unit" "/etc/systemd/system/${unit#systemd/}"
    done
    [ ! -d /run/systemd/system ] || systemctl daemon-reload
    # It then starts together with the database.
    [ ! -f upkeep.toml ] || [ ! -d /run/systemd/system ] || systemctl --quiet enable hearth-upkeep
fi
[ ! -f upkeep.toml ] || put_all hearth-upkeep /etc/hearth upkeep upkeep.toml
for role in core edge worker; do
    [ -f $role.toml ] || continue
    put 600 root $role-issuer.pem /etc/hearth/$role-issuer.pem
    put_all hearth-$role /etc/hearth $role $role.toml
    # The folder may be older than its certificate's lifetime.
    /usr/local/bin/hearth admin ca auto-renew --once --issuer /etc/hearth/$role-issuer.pem --out /etc/hearth/$role
done
for database in cassandra scylla; do
    [ -d $database ] || continue
    put_all $database /etc $database/hearth
    # Cassandra's RPM reads the subdirectory.
    settings=/etc/$database/conf
    [ -d "$settings" ] || settings=/etc/$database
    for file in "$database"/*.*; do
        put 644 root "$file" "$settings/${file##*/}"
    done
done
