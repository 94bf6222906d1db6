{{- $repository := required "set image.repository to the repository that you pushed the image to" .Values.image.repository }}
{{- $secret := required "there is no default password: set auth.existingSecret to a Secret with the key password-hash" .Values.auth.existingSecret }}
{{- $isCluster := include "courant.isCluster" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "courant.name" . }}
  labels: {{- include "courant.labels" . | nindent 4 }}
spec:
  # Change cluster.nodes instead of scaling this resource, because every pod must know its peers.
  replicas: {{ include "courant.nodes" . }}
  # With the default policy, a pod that does not start is not replaced by a corrected one, and the
  # first pod of a cluster would wait forever for the others.
  podManagementPolicy: Parallel
  {{- if $isCluster }}
  # Lets clients reconnect and leaders move back before a rolling update stops the next pod.
  minReadySeconds: 10
  {{- end }}
  serviceName: {{ include (ternary "courant.name" "courant.nodesService" (empty $isCluster)) . }}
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
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken | default false }}
      # Service links would add unrelated variables that begin with COURANT_.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 20 }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      {{- if and $isCluster (not .Values.affinity) }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "courant.selector" . | nindent 20 }}
      {{- else }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- end }}
      containers:
        - name: courant
          image: {{ printf "%s:%v" $repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
          env:
            - name: COURANT_CONFIG
              value: /etc/courant/courant.json
            {{- if $isCluster }}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: COURANT_CLUSTER_ADDRESS
              value: $(POD_NAME).{{ include "courant.clusterSuffix" . }}
            {{- end }}
          ports:
            {{- range $listener, $port := include "courant.ports" . | fromJson }}
            - name: {{ $listener }}
              containerPort: {{ $port }}
            {{- end }}
            {{- if $isCluster }}
            - name: cluster
              containerPort: 7533
            {{- end }}
          {{- if and $isCluster (semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version) }}
          # Lets the Service drop the pod first. The image has no sleep command for older versions.
          lifecycle:
            preStop: {sleep: {seconds: 5}}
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
            {{- if $isCluster }}
            {{- include "courant.clusterProbe" . | nindent 12 }}
            periodSeconds: 5
            {{- else }}
            {{- include "courant.probe" . | nindent 12 }}
            {{- end }}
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
            {{- if $isCluster }}
            - {name: cluster, mountPath: /etc/courant-cluster, readOnly: true}
            {{- end }}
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
        {{- if $isCluster }}
        - name: cluster
          secret:
            secretName: {{ required "a cluster needs a secret: set cluster.existingSecret to a Secret whose key secret contains the output of `courant cluster secret`" .Values.cluster.existingSecret | quote }}
        {{- end }}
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
