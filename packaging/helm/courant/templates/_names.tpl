{{/* At most 52 characters: Kubernetes adds 11 for a label of the pod. */}}
{{- define "courant.name" -}}
{{- $long := printf "%s-courant" .Release.Name -}}
{{- ternary .Release.Name $long (contains "courant" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "courant.selector" -}}
app.kubernetes.io/name: courant
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "courant.labels" -}}
{{ include "courant.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}
