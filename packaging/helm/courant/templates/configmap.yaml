{{- /* Built as data and written as JSON, so that values need no escaping. */ -}}
{{- $config := deepCopy (.Values.config | default dict) }}
{{- $_ := set $config "data" "/var/lib/courant/data" }}
{{- if not (regexMatch "^[0-9]+$" (toString .Values.drainSeconds)) }}
  {{- fail "drainSeconds must be a whole number without a unit" }}
{{- end }}
{{- $_ = set $config "drain" (printf "%ds" (int .Values.drainSeconds)) }}
{{- range $listener, $address := include "courant.addresses" . | fromJson }}
  {{- $_ = set $config $listener (set (get $config $listener | default dict) "address" $address) }}
{{- end }}
{{- if .Values.tls.existingSecret }}
  {{- $tls := dict "certificate" "/etc/courant-tls/tls.crt" "key" "/etc/courant-tls/tls.key" }}
  {{- $_ = mergeOverwrite $config (dict "tls" $tls) }}
{{- end }}
{{- if include "courant.isCluster" . }}
  {{- $peers := list }}
  {{- range until (include "courant.nodes" . | atoi) }}
    {{- $peers = append $peers (printf "%s-%d.%s" (include "courant.name" $) . (include "courant.clusterSuffix" $)) }}
  {{- end }}
  {{- $listen := printf "%v:7533" (.Values.listenHost | default "[::]") }}
  {{- $_ = set $config "cluster" (dict "peers" $peers "listen" $listen "secret_file" "/etc/courant-cluster/secret") }}
{{- end }}
{{- $sharding := dict "shards" (include "courant.shards" . | atoi) "replicas" (include "courant.replicas" . | atoi) }}
{{- if or (gt $sharding.shards 1) (and (include "courant.isCluster" .) (ne $sharding.replicas 3)) }}
  {{- $_ = mergeOverwrite $config (dict "cluster" $sharding) }}
{{- end }}

{{- $all := list "#" }}
{{- $name := required "auth.user must not be empty" .Values.auth.user | toString | replace "${" "$${" }}
{{- $hash := "${file:/etc/courant-secrets/password-hash}" }}
{{- $users := list (dict "name" $name "password_hash" $hash "roles" (list "admin")) }}
{{- $roles := list (dict "name" "admin" "publish" $all "consume" $all "configure" $all "inspect" $all) }}
{{- if .Values.serviceMonitor.enabled }}
  {{- $tokens := list "${file:/etc/courant-secrets/metrics-token-hash}" }}
  {{- $users = append $users (dict "name" "prometheus" "token_hashes" $tokens "roles" (list "prometheus")) }}
  {{- $roles = append $roles (dict "name" "prometheus" "inspect" $all) }}
{{- end }}
{{- $_ = set $config "users" (concat $users ($config.users | default list)) }}
{{- $_ = set $config "roles" (concat $roles ($config.roles | default list)) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "courant.name" . }}
  labels: {{- include "courant.labels" . | nindent 4 }}
data:
  courant.json: | {{- toPrettyJson $config | nindent 4 }}
