#!/bin/bash
# debian.sh TREE.tar OLD.deb NEW.deb: the life of the package on a fresh system, which is booted
# with systemd in namespaces of its own and has no network.
# shellcheck source=packaging/checks/assertions.sh
. "$(dirname "$0")/assertions.sh"
# shellcheck source=packaging/checks/readme.sh
. "$(dirname "$0")/readme.sh"

work=$(mktemp -d -t courant-debian-XXXXXX)
tree=$work/tree
config=/etc/courant/courant.toml
data=/var/lib/courant

inside() {
    timeout 120 nsenter --target "$init" --all \
        env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive "$@"
}
courant() { inside courant "$@"; }
python() { PYTHONPATH=$repository/sdk/python/src timeout 60 nsenter --target "$init" --net python3 "$@"; }
apt_get() { inside apt-get -qq -y -o Dpkg::Use-Pty=0 -o Dpkg::Options::=--force-confold "$@"; }
unit() { inside systemctl show courant --value --property "$1"; }
as_shop() { inside env COURANT_USER=shop COURANT_PASSWORD=secret courant "$@"; }
is_booted() {
    init=$(pgrep --parent "$nspawn" --exact systemd) && inside systemctl is-active multi-user.target
}
boot() {
    systemd-nspawn --quiet --boot --directory "$tree" --machine "${work##*/}" --private-network \
        --register=no --keep-unit --link-journal=no --resolv-conf=off --console=pipe </dev/null &
    nspawn=$!
    soon is_booted
}
shut_down() {
    if [[ -v nspawn ]] && kill "$nspawn"; then wait "$nspawn" || true; fi
    unset nspawn init
}
finish() {
    if (($1)) && [[ -n ${init-} ]]; then inside journalctl -u courant -n 40 --no-pager || true; fi
    shut_down
    rm -rf --one-file-system "$work"
}
trap 'finish $?' EXIT

archive=$1 old=$2 new=$3
fresh_system() {
    shut_down
    rm -rf --one-file-system "$tree"
    mkdir -m 755 "$tree"
    tar -xf "$archive" --numeric-owner -C "$tree"
    install -m 644 "$old" "$tree/old.deb"
    install -m 644 "$new" "$tree/new.deb"
    boot
}

step "the package before: installed, used, configured"
fresh_system
apt_get install /old.deb
# No waiting here or after any other start: Type=notify has done that.
printf '%s\n' one two three four five | inside courant pub queue:orders --declare --lines
prints one inside courant sub queue:orders -n 1
cat >>"$tree$config" <<END
[[users]]
name = "shop"
password_hash = "$(echo secret | inside courant user hash)"
roles = ["orders"]
[[roles]]
name = "orders"
consume = ["orders"]
END
cp "$tree$config" "$work/changed.toml"

step "an upgrade keeps messages and configuration, and the new binary runs"
before=$(unit MainPID)
apt_get install /new.deb
prints "$(dpkg-deb --field "$new" Version)" inside dpkg-query -W -f "\${Version}" courant
prints active unit ActiveState
[[ $(unit MainPID) != "$before" ]]
prints /usr/bin/courant inside readlink "/proc/$(unit MainPID)/exe"
cmp "$tree$config" "$work/changed.toml"
prints two as_shop sub queue:orders -n 1

step "a reload takes a right file and refuses a wrong one"
before=$(unit MainPID)
refuses 300 as_shop pub queue:orders six
echo 'publish = ["orders"]' >>"$tree$config"
inside systemctl reload courant
soon as_shop pub queue:orders six
echo 'nonsense' >>"$tree$config"
refuses failed inside systemctl reload courant
prints "$before" unit MainPID
cat "$work/changed.toml" >"$tree$config"

step "the service starts on what root has backed up and restored"
inside courant backup /root/courant.tar --config $config
prints three as_shop sub queue:orders -n 1
inside systemctl stop courant
prints success unit Result
inside mv $data $data.before
inside install -d -o courant -g courant -m 750 $data
inside courant restore /root/courant.tar --data $data
prints "" inside find $data ! -user courant
inside systemctl start courant
prints three as_shop sub queue:orders -n 1

step "a removal keeps data and configuration"
apt_get remove courant
prints inactive unit ActiveState
[[ ! -e $tree/usr/bin/courant ]]
cmp "$tree$config" "$work/changed.toml"
apt_get install /new.deb
prints four as_shop sub queue:orders -n 1

step "a purge deletes them"
apt_get purge courant
[[ ! -e $tree$data && ! -e $tree/etc/courant ]]
prints "" find "$tree/etc/systemd" -name 'courant*'

step "the new package on a fresh system"
fresh_system
apt_get install /new.deb
prints notify unit Type
prints ok inside courant health --config $config
prints courant inside stat -c %U "/proc/$(unit MainPID)"
prints "root:courant 640" inside stat -c '%U:%G %a' $config
prints "courant:courant 750" inside stat -c '%U:%G %a' $data
readme_demo
readme_worker
inside courant pub queue:orders kept --declare

step "the broker comes back after a kill, and after a boot"
inside systemctl kill --signal KILL --kill-who main courant
soon inside sh -c 'systemctl show courant | grep -x NRestarts=1 && courant health'
shut_down
boot
prints kept inside courant sub queue:orders -n 1

step "a start that fails is tried again until its cause is gone"
echo 'nonsense' >>"$tree$config"
refuses failed inside systemctl restart courant
is_past_default_limit() { (($(unit NRestarts) > 5)); }
soon is_past_default_limit
sed -i '$d' "$tree$config"
soon inside courant health
