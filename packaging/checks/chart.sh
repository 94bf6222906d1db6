#!/bin/bash
# chart.sh [TEST...]: checks the manifests that the Helm chart renders. It needs only Helm.
# shellcheck source=packaging/checks/assertions.sh
. "$(dirname "$0")/assertions.sh"
cd "$(dirname "$0")/../.."

# render TEMPLATE VALUES: renders one template with these values, which are YAML.
render() {
    helm template packaging/helm/courant -s "templates/$1.yaml" -f - --kube-version 1.30.0 \
        --set image.repository=localhost/courant,auth.existingSecret=courant <<<"$2"
}
# The listeners are in alphabetical order: amqp, http, mqtt, native.
addresses() { render configmap "$1" | grep -oP '"address": "?\K[^",]*' | paste -sd ' '; }
container_ports() { render statefulset "$1" | grep -oP 'containerPort: \K.*' | paste -sd ' '; }
service_ports() {
    render service "$1" | grep -oP ' (port|targetPort): \K.*' | paste -d : - - | paste -sd ' '
}
probes() { render statefulset "$1" | grep -A1 'Probe:$' | grep -oP '^ +\K\w+: \{.*' | uniq; }
peers() { render configmap "$1" | grep -oP '"\Krelease-name-courant-\d[^"]*' | paste -sd ' '; }
sharding() { render configmap "$1" | sed -nE 's/.*"(replicas|shards)": ([0-9]+).*/\2/p' | paste -sd ' '; }

default_addresses() {
    prints '[::]:5672 [::]:7531 [::]:1883 [::]:7530' addresses '{}'
    prints '[::]:5672 [::]:7531 [::]:1883 [::]:7530' addresses '{config: null, listenHost: null}'
    prints '0.0.0.0:5672 0.0.0.0:7531 0.0.0.0:1883 0.0.0.0:7530' addresses 'listenHost: 0.0.0.0'
    prints '5672:amqp 7531:http 1883:mqtt 7530:native' service_ports '{}'
    prints 'httpGet: {path: /livez, port: http}' probes '{}'
}

custom_addresses() {
    local values='config: {http: {address: "[::]:8080"}, native: {address: "0.0.0.0:9000"}}'
    prints '[::]:5672 [::]:8080 [::]:1883 0.0.0.0:9000' addresses "$values"
    prints '5672 8080 1883 9000' container_ports "$values"
    prints '5672:amqp 8080:http 1883:mqtt 9000:native' service_ports "$values"
}

disabled_listeners() {
    # YAML reads an unquoted off as false.
    local values='config: {http: {address: "off"}, mqtt: {address: off}}'
    prints '[::]:5672 off off [::]:7530' addresses "$values"
    prints '5672 7530' container_ports "$values"
    prints '5672:amqp 7530:native' service_ports "$values"
    prints 'tcpSocket: {port: native}' probes "$values"
}

loopback_listeners() {
    local host values
    for host in 127.0.0.1 '[::1]' localhost; do
        values="config: {http: {address: '$host:7531'}}"
        prints '5672:amqp 1883:mqtt 7530:native' service_ports "$values"
        prints 'exec: {command: [courant, health, --live]}' probes "$values"
    done
    values='config: {http: {address: off}, native: {address: "127.0.0.1:7530"}}'
    prints 'tcpSocket: {port: amqp}' probes "$values"
}

tls_ports() {
    local tls='tls: {existingSecret: certificate}'
    local all='5672:amqp 5671:amqp 7531:http 1883:mqtt 8883:mqtt 7530:native'
    prints "$all" service_ports "$tls"
    prints "$all" service_ports 'config: {tls: {certificate: /a.crt, key: /a.key}}'
    prints '5671:amqp 7531:http 7530:native' \
        service_ports "{$tls, config: {amqp: {address: '[::]:5671'}, mqtt: {address: off}}}"
}

# Kubernetes updates a mounted Secret only if the whole volume is mounted, without a subPath.
tls_renewal() {
    local pod
    pod=$(render statefulset 'tls: {existingSecret: certificate}')
    [[ $pod == *'mountPath: /etc/courant-tls,'* ]] || fail "the certificate is not mounted"
    [[ $pod != *subPath* ]] || fail "a volume is mounted with a subPath"
}

invalid_addresses() {
    local address
    for address in 7531 '"[::]"' '"[::]:0"' '"[::]:65536"' '"::1:7531"'; do
        refuses 'config.http.address' render service "config: {http: {address: $address}}"
    done
    refuses 'config.native.address' render service 'config: {native: {address: off}}'
    refuses 'listenHost' render service 'listenHost: "::"'
    refuses 'no listener' render service 'listenHost: 127.0.0.1'
    refuses 'serviceMonitor.enabled' \
        render service '{serviceMonitor: {enabled: true}, config: {http: {address: off}}}'
}

standalone_by_default() {
    local values pod
    for values in '{}' 'cluster: null' 'cluster: {nodes: 1, existingSecret: unused}'; do
        pod=$(render statefulset "$values")
        [[ $pod == *'replicas: 1'* && $pod != *7533* ]] || fail "$values is not standalone"
        # Kubernetes rejects a change of this field in an existing release.
        grep -qx '  serviceName: release-name-courant' <<<"$pod"
        refuses 'could not find template' render cluster "$values"
    done
}

cluster_resources() {
    local values='cluster: {nodes: 3, existingSecret: nodes}' line
    local suffix=release-name-courant-nodes.default.svc:7533
    prints "$(echo release-name-courant-{0,1,2}.$suffix)" peers "$values"
    for line in 'replicas: 3' 'podManagementPolicy: Parallel' 'podAntiAffinity:' \
        'minReadySeconds: 10' 'preStop: {sleep: {seconds: 5}}' \
        'serviceName: release-name-courant-nodes' "value: \$(POD_NAME).$suffix" 'secretName: "nodes"'; do
        grep -qF "$line" <<<"$(render statefulset "$values")" || fail "the pod lacks $line"
    done
    for line in 'clusterIP: None' 'publishNotReadyAddresses: true' 'maxUnavailable: 1'; do
        grep -qF "$line" <<<"$(render cluster "$values")" || fail "the cluster lacks $line"
    done
    prints '5672 7531 1883 7530 7533' container_ports "$values"
    prints '5672:amqp 7531:http 1883:mqtt 7530:native' service_ports "$values"
    prints $'httpGet: {path: /livez, port: http}\nhttpGet: {path: /readyz/cluster, port: http}' \
        probes "$values"
    prints $'exec: {command: [courant, health, --live]}\nexec: {command: [courant, health, --cluster]}' \
        probes "{$values, config: {http: {address: '127.0.0.1:7531'}}}"
}

invalid_clusters() {
    local nodes
    for nodes in 0 10 2.5 three; do
        refuses 'cluster.nodes' render statefulset "cluster: {nodes: $nodes, existingSecret: a}"
    done
    refuses 'cluster.existingSecret' render statefulset 'cluster: {nodes: 3}'
    refuses 'HTTP listener' \
        render statefulset '{cluster: {nodes: 3, existingSecret: a}, config: {http: {address: off}}}'
}

shards() {
    prints '' sharding 'cluster: {nodes: 3, existingSecret: a}'
    prints '5 12' sharding 'cluster: {nodes: 6, shards: 12, replicas: 5, existingSecret: a}'
    refuses 'cluster.shards is 17' render configmap 'cluster: {nodes: 3, shards: 17, existingSecret: a}'
    refuses 'cluster.replicas is 4' render configmap 'cluster: {nodes: 3, replicas: 4, existingSecret: a}'
    refuses 'needs a cluster' render configmap 'cluster: {shards: 2}'
}

if (($# == 0)); then
    set -- default_addresses custom_addresses disabled_listeners loopback_listeners tls_ports \
        tls_renewal invalid_addresses standalone_by_default cluster_resources invalid_clusters shards
fi
for name in "$@"; do
    step "$name"
    "$name"
done
