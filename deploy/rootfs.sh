#!/bin/sh
# Assembles the file system of the container image on a Debian machine: the stripped binary, its
# shared libraries, the trust store of the ca-certificates package, and an unprivileged user.
#
#   rootfs.sh BINARY DIR
set -eu
binary=$1 root=$2
umask 022

install -D --strip "$binary" "$root/usr/local/bin/hearth"
for file in $(ldd "$binary" | grep -o '/[^ ]*') /etc/ssl/certs/ca-certificates.crt; do
    cp --parents --dereference "$file" "$root"
done

# Licence notices, and the package versions that vulnerability scanners look for.
mkdir -p "$root/var/lib/dpkg/status.d"
for package in ca-certificates libc6 libgcc-s1; do
    notice=/usr/share/doc/$package/copyright
    status=$(dpkg-query --status $package 2>/dev/null) || continue
    printf '%s\n' "$status" >"$root/var/lib/dpkg/status.d/$package"
    install -D -m 644 "$notice" "$root$notice"
done
install -D -m 644 "$(dirname "$0")/../LICENSE" "$root/usr/share/doc/hearth/copyright"
cp /etc/os-release /etc/debian_version "$root/etc/"

printf 'root:x:0:0::/:/sbin/nologin\nhearth:x:65532:65532::/var/lib/hearth:/sbin/nologin\n' >"$root/etc/passwd"
printf 'root:x:0:\nhearth:x:65532:\n' >"$root/etc/group"
echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
install -d -m 1777 "$root/tmp"
install -d -o 65532 -g 65532 "$root/var/lib/hearth" "$root/var/backups/hearth"
