{{/* The address of each listener, as JSON: the one in `config`, or else the default. */}}
{{- define "courant.addresses" -}}
{{- $addresses := dict -}}
{{- range $name, $port := dict "native" 7530 "http" 7531 "amqp" 5672 "mqtt" 1883 -}}
  {{- $address := get (get ($.Values.config | default dict) $name | default dict) "address" -}}
  {{- /* YAML reads an unquoted off as false. */ -}}
  {{- if has (toString $address | trim | lower) (list "off" "false") -}}
    {{- if eq $name "native" -}}
      {{- fail "config.native.address cannot be off. To keep the listener private, use 127.0.0.1:7530" -}}
    {{- end -}}
    {{- $address = "off" -}}
  {{- else -}}
    {{- $source := ternary "listenHost" (printf "config.%s.address" $name) (empty $address) -}}
    {{- $address = $address | default (printf "%v:%d" ($.Values.listenHost | default "[::]") $port) | toString -}}
    {{- $number := regexFind "[0-9]+$" $address | atoi -}}
    {{- if not (and (regexMatch `^(\[.+\]|[^:]+):[0-9]+$` $address) (ge $number 1) (le $number 65535)) -}}
      {{- fail (printf "%s gives the invalid address %q. Use HOST:PORT with a port from 1 to 65535, and put an IPv6 host in brackets" $source $address) -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set $addresses $name $address -}}
{{- end -}}
{{- toJson $addresses -}}
{{- end -}}

{{/* The port of each listener that is reachable from outside the pod, as JSON. */}}
{{- define "courant.ports" -}}
{{- $ports := dict -}}
{{- range $name, $address := include "courant.addresses" . | fromJson -}}
  {{- if not (regexMatch `^(off$|127\.|\[::1\]:|localhost:)` $address) -}}
    {{- $_ := set $ports $name (regexFind "[0-9]+$" $address | atoi | toString) -}}
  {{- end -}}
{{- end -}}
{{- if not $ports -}}
  {{- fail "no listener is reachable from outside the pod. Give at least one an address such as [::]:7530" -}}
{{- end -}}
{{- toJson $ports -}}
{{- end -}}

{{/* The action of all probes. The kubelet cannot reach a listener on the pod's loopback address. */}}
{{- define "courant.probe" -}}
{{- $ports := include "courant.ports" . | fromJson -}}
{{- if $ports.http -}}
httpGet: {path: /livez, port: http}
{{- else if ne (include "courant.addresses" . | fromJson).http "off" -}}
exec: {command: [courant, health, --live]}
{{- else -}}
tcpSocket: {port: {{ ternary "native" (keys $ports | sortAlpha | first) (hasKey $ports "native") }}}
{{- end -}}
{{- end -}}
