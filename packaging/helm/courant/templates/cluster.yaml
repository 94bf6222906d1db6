{{- if include "courant.isCluster" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "courant.nodesService" . }}
  labels: {{- include "courant.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes have to find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "courant.selector" . | nindent 4 }}
  ports:
    - name: cluster
      port: 7533
      targetPort: cluster
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "courant.name" . }}
  labels: {{- include "courant.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "courant.selector" . | nindent 6 }}
{{- end }}
