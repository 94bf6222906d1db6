{{- $repository := required "set image.repository to the repository that you pushed the image to" .Values.image.repository }}
{{- $secret := required "there is no default password: set auth.existingSecret to a Secret with the key password-hash" .Values.auth.existingSecret -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "courant.name" . }}
  labels: {{- include "courant.labels" . | nindent 4 }}
spec:
  # A second pod would be a separate broker with its own messages.
  replicas: 1
  # With the default policy, a pod that does not start is not replaced by a corrected one.
  podManagementPolicy: Parallel
  serviceName: {{ include "courant.name" . }}
  selector:
    matchLabels: {{- include "courant.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "courant.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      # Service links would add unrelated variables that begin with COURANT_.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 20 }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      containers:
        - name: courant
          image: {{ printf "%s:%v" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
          env:
            - name: COURANT_CONFIG
              value: /etc/courant/courant.json
          ports:
            {{- range $listener, $port := include "courant.ports" . | fromJson }}
            - name: {{ $listener }}
              containerPort: {{ $port }}
            {{- end }}
          # Allow ten minutes for the recovery of a large data directory.
          startupProbe:
            {{- include "courant.probe" . | nindent 12 }}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            {{- include "courant.probe" . | nindent 12 }}
            timeoutSeconds: 5
            failureThreshold: 6
          # With /readyz, an alarm would cut off the consumers that can clear it.
          readinessProbe:
            {{- include "courant.probe" . | nindent 12 }}
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/courant}
            - {name: config, mountPath: /etc/courant, readOnly: true}
            - {name: secrets, mountPath: /etc/courant-secrets, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            # Mount the whole volume, so that Kubernetes updates the files after a renewal.
            - {name: tls, mountPath: /etc/courant-tls, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "courant.name" . }}
        - name: secrets
          secret:
            secretName: {{ $secret | quote }}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret:
            secretName: {{ . | quote }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
