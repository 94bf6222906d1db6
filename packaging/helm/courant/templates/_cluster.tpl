{{/* The number of pods. A release that is upgraded with --reuse-values has no `cluster` value. */}}
{{- define "courant.nodes" -}}
{{- $nodes := dig "nodes" 1 (.Values.cluster | default dict) | toString -}}
{{- if not (regexMatch "^[1-9]$" $nodes) -}}
  {{- fail (printf "cluster.nodes is %s, but must be a number from 1 to 9. Use 3 or 5 for a cluster" $nodes) -}}
{{- end -}}
{{- $nodes -}}
{{- end -}}

{{- define "courant.shards" -}}
{{- $shards := dig "shards" 1 (.Values.cluster | default dict) | toString -}}
{{- if not (regexMatch "^([1-9]|1[0-6])$" $shards) -}}
  {{- fail (printf "cluster.shards is %s, but must be a number from 1 to 16" $shards) -}}
{{- end -}}
{{- if and (ne $shards "1") (not (include "courant.isCluster" .)) -}}
  {{- fail "cluster.shards needs a cluster. Set cluster.nodes to 3 or more" -}}
{{- end -}}
{{- $shards -}}
{{- end -}}

{{- define "courant.replicas" -}}
{{- $replicas := dig "replicas" 3 (.Values.cluster | default dict) | toString -}}
{{- if not (regexMatch "^[35]$" $replicas) -}}
  {{- fail (printf "cluster.replicas is %s, but must be 3 or 5" $replicas) -}}
{{- end -}}
{{- $replicas -}}
{{- end -}}

{{/* Empty for a standalone broker. */}}
{{- define "courant.isCluster" -}}
{{- if ne (include "courant.nodes" .) "1" }}true{{ end -}}
{{- end -}}

{{- define "courant.nodesService" -}}
{{ include "courant.name" . }}-nodes
{{- end -}}

{{/* The part of a node's cluster address that follows the name of its pod. */}}
{{- define "courant.clusterSuffix" -}}
{{ include "courant.nodesService" . }}.{{ .Release.Namespace }}.svc:7533
{{- end -}}

{{/* The action of the readiness probe. It makes a rolling update wait until a node has caught up. */}}
{{- define "courant.clusterProbe" -}}
{{- if (include "courant.ports" . | fromJson).http -}}
httpGet: {path: /readyz/cluster, port: http}
{{- else if ne (include "courant.addresses" . | fromJson).http "off" -}}
exec: {command: [courant, health, --cluster]}
{{- else -}}
  {{- fail "a cluster needs the HTTP listener for its readiness probe. To keep it private, set config.http.address to 127.0.0.1:7531" -}}
{{- end -}}
{{- end -}}
