{{- $ports := include "courant.ports" . | fromJson }}
{{- $tls := get (.Values.config | default dict) "tls" | default dict }}
{{- $hasTls := or .Values.tls.existingSecret $tls.certificate -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "courant.name" . }}
  labels: {{- include "courant.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type | quote }}
  selector: {{- include "courant.selector" . | nindent 4 }}
  ports:
    {{- range $listener, $port := $ports }}
    - name: {{ $listener }}
      port: {{ $port }}
      targetPort: {{ $listener }}
    {{- $tlsPort := get (dict "amqp" "5671" "mqtt" "8883") $listener }}
    {{- if and $hasTls $tlsPort (not (has $tlsPort (values $ports))) }}
    # The conventional TLS port. The listener accepts both TLS and plaintext.
    - name: {{ $listener }}s
      port: {{ $tlsPort }}
      targetPort: {{ $listener }}
    {{- end }}
    {{- end }}
