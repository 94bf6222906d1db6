#!/bin/sh
# root.sh BINARY DIR: lays out the files of the image. DIR/root will belong to root, and DIR/state
# to the broker.
set -eu
umask 022
here=$(dirname "$0")
root=$2/root
install -D -m 755 "$1" "$root/usr/bin/courant"
install -D -m 644 -t "$root/etc/courant" "$here/courant.toml"
install -D -m 644 -t "$root/etc/ssl/certs" /etc/ssl/certs/ca-certificates.crt
install -D -m 644 -t "$root/usr/share/doc/courant" "$here"/../../LICENSE-*
echo 'courant:x:65532:65532::/var/lib/courant:/nonexistent' >"$root/etc/passwd"
echo 'courant:x:65532:' >"$root/etc/group"
install -d "$root/var/lib"
install -d -m 750 "$2/state/courant"
