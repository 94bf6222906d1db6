#!/bin/bash
# containers.sh BINARY PART...: builds the last stage of the Containerfile around this binary and
# checks the parts: image, compose, compose_cluster, chart, chart_cluster. Nothing is pulled.
# chart.sh has the chart tests that need only Helm.
# shellcheck source=packaging/checks/assertions.sh
. "$(dirname "$0")/assertions.sh"

# With a network of its own, so that the broker's ports are free and nobody else reaches them.
if [[ $1 != --unshared ]]; then exec unshare --net --mount "$0" --unshared "$@"; fi
ip link set lo up
binary=$(realpath "$2")
cd "$(dirname "$0")/../.."
umask 022
work=$(mktemp -d -t courant-XXXXXX)
password=$' "a\'b" $HOME ${X} `c` \\n: #é '
# Not 127.0.0.1, where a broker that other machines cannot reach would answer, too.
host=127.0.0.2

# The health check is run by hand, not by a timer of this machine's systemd.
export DISABLE_HC_SYSTEMD=true
engine() {
    podman --root "$work/storage" --runroot "$work/run" --tmpdir "$work/tmp" --storage-driver vfs \
        --cgroup-manager cgroupfs --events-backend none --runtime runc "$@"
}
# As narrow as in the Compose file and the chart. Podman's own limits can exceed the machine's.
run() {
    engine run --pull never --network host --read-only --read-only-tmpfs=false --cap-drop all \
        --security-opt no-new-privileges --ulimit nofile=4096 --ulimit nproc=4096 "$@"
}
start() {
    run --detach --name broker "$@" localhost/courant >/dev/null
    soon engine exec broker courant health
}
stop() {
    engine stop --time 30 broker >/dev/null
    prints 0 engine inspect --format '{{.State.ExitCode}}' broker
    engine rm broker >/dev/null
}
as() { COURANT_ADDR=$host COURANT_USER=$1 COURANT_PASSWORD=$password timeout 60 "$binary" "${@:2}"; }
get() { curl --silent --show-error --fail --noproxy '*' -o /dev/null "$@"; }
finish() {
    if (($1)); then engine ps --all --quiet | while read -r id; do engine logs "$id"; done || true; fi
    engine rm --all --force >/dev/null || true
    rm -rf --one-file-system "$work"
}
trap 'finish $?' EXIT

build() {
    packaging/container/root.sh "$binary" "$work/build/image"
    # A binary that is not static brings its libraries.
    for library in $(ldd "$binary" 2>/dev/null | grep -o '/[^ ]*' || true); do
        install -D "$library" "$work/build/image/root$library"
    done
    { printf 'FROM scratch AS build\nCOPY image /image\n' && sed -n '/^FROM scratch/,$p' Containerfile; } \
        >"$work/build/Containerfile"
    engine build --quiet --pull-never --layers=false --format docker -t localhost/courant "$work/build"
    engine images --format '{{.Size}}' localhost/courant
    mkdir "$work/secrets"
    echo "$password" | run --rm -i localhost/courant user hash >"$work/secrets/password-hash"
    mkdir "$work/cluster"
    run --rm localhost/courant cluster secret >"$work/cluster/secret"
    # The containers share this network, so each node of a cluster listens on its own address.
    for node in 0 1 2; do ip address add "10.0.0.1$node/32" dev lo; done
}

# Checks that the containers node-0 to node-2 form a cluster that survives the loss of one of them.
check_cluster() {
    local node
    for node in 0 1 2; do soon engine exec "node-$node" courant health --cluster; done
    host=10.0.0.10 as admin cluster status --wait 30s
    host=10.0.0.10 as admin pub queue:orders replicated --declare
    engine stop --time 30 node-0 >/dev/null
    host=10.0.0.11 prints replicated as admin sub queue:orders -n 1
    engine rm --force --time 0 --volumes node-{0,1,2} >/dev/null
}

image() {
    grep -q "rust:$(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml)-" Containerfile
    refuses /run/secrets/password-hash run --rm --timeout 60 localhost/courant
    local secret=(-v "$work/secrets/password-hash:/run/secrets/password-hash:ro")
    start "${secret[@]}" -v data:/var/lib/courant
    engine healthcheck run broker
    prints 65532 stat -c %u "/proc/$(engine inspect --format '{{.State.Pid}}' broker)"
    password=wrong refuses 301 as admin ls queues
    refuses 401 get "http://$host:7531/v1/queues"
    as admin pub queue:orders kept --declare
    engine exec broker courant backup - >"$work/backup.tar"
    stop
    run --rm -i -v restored:/var/lib/courant localhost/courant \
        restore - --data /var/lib/courant/data <"$work/backup.tar"
    start -e COURANT_ADMIN_USER=ann -e "COURANT_ADMIN_PASSWORD=$password"
    engine healthcheck run broker
    as ann pub queue:orders new --declare
    refuses 301 as admin ls queues
    stop
    for volume in data restored; do
        start "${secret[@]}" -v $volume:/var/lib/courant
        prints kept as admin sub queue:orders -n 1
        stop
    done
}

compose() {
    docker-compose -f packaging/compose.yaml config >"$work/compose.yaml"
    prints "$(grep -c published: "$work/compose.yaml")" grep -c 'host_ip: 127.0.0.1' "$work/compose.yaml"
    grep -q 'target: /run/secrets/password-hash' "$work/compose.yaml"
}

# Starts the image with the variables and secrets of each service.
compose_cluster() {
    local node resolved=$work/compose.yaml hosts=()
    for node in 0 1 2; do hosts+=(--add-host "node$((node + 1)):10.0.0.1$node"); done
    for node in 0 1 2; do
        docker-compose -f packaging/compose.cluster.yaml config "node$((node + 1))" >"$resolved"
        prints 4 grep -c 'host_ip: 127.0.0.1' "$resolved"
        prints 2 grep -cE 'target: /run/secrets/(password-hash|cluster-secret)$' "$resolved"
        grep -oP '^ +\KCOURANT_.*' "$resolved" | sed 's/: /=/' >"$work/variables"
        run --detach --name "node-$node" "${hosts[@]}" --env-file "$work/variables" \
            -e "COURANT_LISTEN=10.0.0.1$node" -e "COURANT_CLUSTER_LISTEN=10.0.0.1$node:7533" \
            -v "$work/secrets/password-hash:/run/secrets/password-hash:ro" \
            -v "$work/cluster/secret:/run/secrets/cluster-secret:ro" localhost/courant >/dev/null
    done
    check_cluster
}

# Starts the image with the configuration that the chart makes of these values, and probes it.
start_pod() {
    helm lint --quiet --strict "$chart" "$@"
    helm template "$chart" "$@" >"$work/chart.yaml"
    helm template "$chart" "$@" -s templates/configmap.yaml | sed '1,/courant.json: |/d' \
        >"$work/config/courant.json"
    start -e COURANT_CONFIG=/etc/courant/courant.json -v "$work/config:/etc/courant:ro" \
        -v "$work/secrets:/etc/courant-secrets:ro" -v "$work/tls:/etc/courant-tls:ro" \
        -v "$work/claim:/var/lib/courant"
    grep -oP 'httpGet: \{path: \K[^,]*' "$work/chart.yaml" | while read -r path; do
        get "http://$host:7531$path"
    done
}

chart() {
    local chart=packaging/helm/courant token
    grep -qx "appVersion: $(sed -n 's/^version = //p' Cargo.toml)" $chart/Chart.yaml
    refuses "no default password" helm template $chart --set image.repository=localhost/courant
    refuses "without a unit" helm template $chart -f packaging/checks/values.yaml --set drainSeconds=9s
    packaging/checks/chart.sh
    mkdir "$work/config" "$work/tls"
    # As a new disk is after fsGroup.
    install -d -g 65532 -m 2775 "$work/claim" "$work/claim/lost+found"
    start_pod --set image.repository=localhost/courant,auth.existingSecret=courant
    as admin pub queue:orders kept --declare
    # The default addresses accept IPv6 as well as IPv4.
    if [[ -e /proc/net/if_inet6 ]]; then get "http://[::1]:7531/livez"; fi
    stop

    "$binary" user token >"$work/token"
    token=$(sed -n 's/^token: *//p' "$work/token")
    sed -n 's/^hash: *//p' "$work/token" >"$work/secrets/metrics-token-hash"
    openssl req -x509 -newkey ed25519 -nodes -subj /CN=courant -addext subjectAltName=IP:$host \
        -addext basicConstraints=CA:false -keyout "$work/tls/tls.key" -out "$work/tls/tls.crt"
    chmod 644 "$work/tls/tls.key"
    start_pod -f packaging/checks/values.yaml
    grep -q 'terminationGracePeriodSeconds: 65' "$work/chart.yaml"
    as "no:\"\${HOME}\"#" ls queues --ca "$work/tls/tls.crt"
    prints kept as shop sub queue:orders -n 1 --ca "$work/tls/tls.crt"
    get --oauth2-bearer "$token" --cacert "$work/tls/tls.crt" "https://$host:7531/metrics"
    stop
}

# Starts the image as each pod of the StatefulSet, with the host names of the headless Service.
chart_cluster() {
    local chart=packaging/helm/courant node address hosts=()
    local values=(--set 'image.repository=localhost/courant,auth.existingSecret=courant'
        --set 'cluster.nodes=3,cluster.existingSecret=nodes')
    helm lint --quiet --strict $chart "${values[@]}"
    address=$(helm template courant $chart "${values[@]}" | grep -oP 'value: \$\(POD_NAME\)\K.*')
    for node in 0 1 2; do hosts+=(--add-host "courant-$node${address%:*}:10.0.0.1$node"); done
    for node in 0 1 2; do
        mkdir "$work/config-$node"
        helm template courant $chart "${values[@]}" --set "listenHost=10.0.0.1$node" \
            -s templates/configmap.yaml | sed '1,/courant.json: |/d' >"$work/config-$node/courant.json"
        run --detach --name "node-$node" "${hosts[@]}" -e COURANT_CONFIG=/etc/courant/courant.json \
            -e "COURANT_CLUSTER_ADDRESS=courant-$node$address" -v "$work/config-$node:/etc/courant:ro" \
            -v "$work/secrets:/etc/courant-secrets:ro" -v "$work/cluster:/etc/courant-cluster:ro" \
            localhost/courant >/dev/null
    done
    check_cluster
}

for part in build "${@:3}"; do
    step "$part"
    "$part"
done
