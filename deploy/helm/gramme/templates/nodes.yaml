{{- $name := include "gramme.name" . }}
{{- $certificate := include "gramme.certificate" . }}
{{- $size := .Values.storage.size }}
{{- /* The template of the claims cannot be changed, so the controller enlarges the claims themselves. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $size = (first .spec.volumeClaimTemplates).spec.resources.requests.storage }}
{{- end }}
# It has no `replicas`. Only the controller sets that, since a pod must hand over its data before it goes.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
spec:
  serviceName: {{ $name }}-peers
  # A new cluster forms only once all pods run. Updates still go from one to the next.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: { app: {{ $name }} }
  template:
    metadata:
      labels: {{ include "gramme.podLabels" (dict "root" . "own" (dict "app" $name)) }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "gramme.pod" . | nindent 6 }}
      serviceAccountName: {{ quote .Values.serviceAccountName }}
      automountServiceAccountToken: false
      priorityClassName: {{ quote .Values.priorityClassName }}
      terminationGracePeriodSeconds: {{ add 30 (dig "server" "drain_seconds" 0 .Values.settings) }}
      affinity:
        {{- range $kind, $rules := .Values.affinity }}
        {{ $kind }}: {{ toJson $rules }}
        {{- end }}
        {{- if not .Values.affinity.podAntiAffinity }}
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" $name)) }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ toJson $term }} }]
          {{- end }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: {{ $name }} }
      containers:
        - name: gramme
          {{- include "gramme.container" . | nindent 10 }}
          args: ["server", "--config", "/etc/gramme-settings/gramme.toml"]
          env:
            - name: GRAMME_NODE__NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            # Kubernetes copies this label from the machine since version 1.35.
            - name: GRAMME_NODE__ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            - { name: GRAMME_LISTEN__ADVERTISE, value: "$(GRAMME_NODE__NAME).{{ include "gramme.domain" . }}:7402" }
            {{- range $section, $keys := .Values.settings }}
            {{- range $key, $value := $keys }}
            - { name: GRAMME_{{ upper $section }}__{{ upper $key }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }} }
            {{- end }}
            {{- end }}
            # For `kubectl exec POD -- gramme status`.
            - { name: GRAMME_NODE, value: "https://localhost:7400" }
            - { name: GRAMME_CA, value: /etc/gramme{{ if $certificate }}-tls{{ end }}/ca.pem }
            - { name: GRAMME_TOKEN_FILE, value: /etc/gramme/token }
          ports:
            - { name: http, containerPort: 7400 }
            - { name: redis, containerPort: 7401 }
            - { name: peer, containerPort: 7402 }
          startupProbe: # A store that was not closed cleanly may take minutes to open.
            httpGet: { path: /livez, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/gramme }
            - { name: secret, mountPath: /etc/gramme, readOnly: true }
            - { name: settings, mountPath: /etc/gramme-settings, readOnly: true }
            {{- if $certificate }}
            - { name: tls, mountPath: /etc/gramme-tls, readOnly: true }
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: secret, secret: { secretName: {{ include "gramme.secret" . }}, defaultMode: 0440 } }
        - { name: settings, configMap: { name: {{ $name }} } }
        {{- with $certificate }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            defaultMode: 0440
            items: [{ key: tls.crt, path: node.pem }, { key: tls.key, path: node.key }, { key: ca.crt, path: ca.pem }]
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote $size }} }
---
# Lets Kubernetes drain a machine only while all other nodes are up.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: {{ $name }} }
