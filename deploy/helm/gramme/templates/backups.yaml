{{- $name := printf "%s-backup" (include "gramme.name" .) }}
{{- $backup := .Values.backup }}

{{- define "gramme.backupPod" -}}
{{ include "gramme.pod" . }}
serviceAccountName: {{ include "gramme.name" . }}-backup
automountServiceAccountToken: false
volumes:
  - name: files
    projected:
      defaultMode: 0440
      sources:
        {{- if not .Values.backup.unencrypted }}
        - secret: { name: {{ .Values.backup.filesSecret }}, items: [{ key: backup.key, path: backup.key }] }
        {{- end }}
        - secret: { name: {{ .Values.backup.filesSecret }}, items: [{ key: s3-ca.pem, path: s3-ca.pem }] }
        - {{ include "gramme.caSource" . }}
{{- end }}

{{- define "gramme.backupContainer" -}}
- name: {{ first .args }}
  {{- include "gramme.container" .root | nindent 2 }}
  {{- $flags := and .root.Values.backup.unencrypted (has (first .args) (list "create" "follow")) | ternary (list "--unencrypted") list }}
  args: {{ concat (list "backup") .args $flags | toJson }}
  envFrom: [{ secretRef: { name: {{ .root.Values.backup.envSecret }} } }]
  env:
    {{- include "gramme.client" .root | nindent 4 }}
    - { name: GRAMME_CA, value: /etc/gramme/ca.pem }
    {{- if not .root.Values.backup.unencrypted }}
    - { name: GRAMME_BACKUP_IDENTITY, value: /etc/gramme/backup.key }
    {{- end }}
    # The image has no CA certificates of its own.
    - { name: AWS_CA_BUNDLE, value: /etc/gramme/s3-ca.pem }
  resources: {{ toJson .root.Values.backup.resources }}
  volumeMounts: [{ name: files, mountPath: /etc/gramme, readOnly: true }]
{{- end }}

{{- if or $backup.location $backup.restorePoints.location }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
  annotations: {{ toJson $backup.serviceAccountAnnotations }}
{{- end }}
{{- with $backup.location }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" $ }}
spec:
  schedule: {{ quote $backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 72000
      template:
        metadata:
          labels: {{ include "gramme.podLabels" (dict "root" $ "own" (dict "app" $name)) }}
        spec:
          {{- include "gramme.backupPod" $ | nindent 10 }}
          restartPolicy: Never
          # The image has no shell, so each step is a container. Each runs only if the previous one succeeded.
          initContainers:
            {{- include "gramme.backupContainer" (dict "root" $ "args" (list "create" .)) | nindent 12 }}
            {{- include "gramme.backupContainer" (dict "root" $ "args" (list "verify" . "--newest")) | nindent 12 }}
          containers:
            {{- include "gramme.backupContainer" (dict "root" $ "args" (list "prune" . "--keep" (toJson $backup.keep))) | nindent 12 }}
{{- end }}
{{- with $backup.restorePoints }}
{{- if .location }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-follow
  labels: {{ include "gramme.labels" $ }}
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app: {{ $name }}, app.kubernetes.io/component: follow }
  template:
    metadata:
      labels: {{ include "gramme.podLabels" (dict "root" $ "own" (dict "app" $name "app.kubernetes.io/component" "follow")) }}
    spec:
      {{- include "gramme.backupPod" $ | nindent 6 }}
      # It may be killed at any time.
      terminationGracePeriodSeconds: 1
      containers:
        {{- include "gramme.backupContainer" (dict "root" $ "args" (list "follow" .location "--every" .every "--keep-for" .keepFor)) | nindent 8 }}
{{- end }}
{{- end }}
