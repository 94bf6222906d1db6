{{- if .Values.serviceMonitor.enabled -}}
{{- if not (include "courant.ports" . | fromJson).http }}
  {{- fail "serviceMonitor.enabled needs the HTTP listener, but config.http.address is off or a loopback address" }}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "courant.name" . }}
  labels: {{- include "courant.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The alert rules expect job="courant".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "courant.selector" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval | quote }}
      # Keep the broker's `namespace` label instead of replacing it with the Kubernetes namespace.
      honorLabels: true
      {{- if .Values.serviceMonitor.tlsConfig }}
      scheme: https
      tlsConfig: {{- toYaml .Values.serviceMonitor.tlsConfig | nindent 8 }}
      {{- else if dig "native" "tls_required" false (.Values.config | default dict) }}
        {{- fail "set serviceMonitor.tlsConfig, because config.native.tls_required makes Prometheus use TLS" }}
      {{- end }}
      authorization:
        credentials:
          name: {{ .Values.auth.existingSecret | quote }}
          key: metrics-token
{{- end }}
