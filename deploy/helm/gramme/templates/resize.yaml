{{- $name := include "gramme.name" . }}
{{- $members := list }}
{{- range until (int .Values.replicas) }}{{ $members = append $members (printf "%s-%d" $name .) }}{{ end }}
{{- $resize := list "cluster" "resize" "--wait" "--to" (join "," $members) }}

{{- define "gramme.resize" -}}
template:
  metadata:
    labels: { app: {{ include "gramme.name" .root }}-resize }
  spec:
    {{- include "gramme.pod" .root | nindent 4 }}
    restartPolicy: OnFailure
    containers:
      - name: resize
        {{- include "gramme.container" .root | nindent 8 }}
        args: {{ toJson .args }}
        env:
          {{- include "gramme.client" .root | nindent 10 }}
          - { name: GRAMME_TOKEN_FILE, value: /etc/gramme/token }
        resources:
          requests: { cpu: 50m, memory: 128Mi }
          limits: { memory: 128Mi }
        volumeMounts:
          - { name: secret, mountPath: /etc/gramme, readOnly: true }
    volumes:
      - name: secret
        secret:
          secretName: {{ include "gramme.secret" .root }}
          defaultMode: 0440
          items: [{ key: ca.pem, path: ca.pem }, { key: token, path: token }]
{{- end }}
# Adds new pods to the ring, and gives all members their zones. It is no hook, since a pod is not ready before it has joined.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-resize-{{ list .Values .Chart.Version .Release.Revision | toJson | sha256sum | trunc 8 }}
  labels: {{- include "gramme.labels" . | nindent 4 }}
spec:
  backoffLimit: 100
  {{- include "gramme.resize" (dict "root" . "args" $resize) | nindent 2 }}
---
# Lets surplus nodes hand over their data while they still run. If it fails, so does the upgrade, and no pod is removed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  labels: {{- include "gramme.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 3
  {{- include "gramme.resize" (dict "root" . "args" (append $resize "--only-leaves")) | nindent 2 }}
