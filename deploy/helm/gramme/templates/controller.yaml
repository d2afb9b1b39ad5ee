{{- $nodes := include "gramme.name" . }}
{{- $name := printf "%s-controller" $nodes }}
{{- $secret := include "gramme.secret" . }}
{{- $claims := list }}
{{- range until (int .Values.replicas) }}{{ $claims = append $claims (printf "data-%s-%d" $nodes .) }}{{ end }}
{{- $args := list "cluster" "controller" $nodes "--secret" $secret "--volume-size" .Values.storage.size }}
{{- $args = concat $args (list "--replicas" (toJson .Values.replicas) "--copies" (toJson .Values.copies)) }}
{{- $args = concat $args (list "--apply" "/etc/gramme/setup.toml") }}
{{- if not .Values.existingSecret }}
{{- $args = concat $args (list "--domain" (include "gramme.domain" .) "--partitions" (toJson .Values.partitions)) }}
{{- range include "gramme.hosts" . | fromJsonArray }}
{{- $args = concat $args (list "--host" .) }}
{{- end }}
{{- end }}

{{- define "gramme.controllerContainer" -}}
{{ include "gramme.container" . }}
env:
  {{- include "gramme.client" . | nindent 2 }}
  {{- if include "gramme.certificate" . }}
  - { name: GRAMME_CA, value: /etc/gramme/ca.pem }
  {{- end }}
  - { name: TMPDIR, value: /var/lib/gramme }
resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 128Mi }
volumeMounts:
  - { name: scratch, mountPath: /var/lib/gramme }
  - { name: setup, mountPath: /etc/gramme, readOnly: true }
{{- end }}
# Creates the Secret, scales the StatefulSet, lets its pods join and leave, and sets up buckets and users. It is no hook and no Job, so
# every tool applies it alike.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
spec:
  replicas: 1
  # A controller with an older number of replicas must not run beside this one.
  strategy: { type: Recreate }
  # Moving the data can take days.
  progressDeadlineSeconds: 604800
  selector:
    matchLabels: { app: {{ $name }} }
  template:
    metadata:
      labels: {{ include "gramme.podLabels" (dict "root" . "own" (dict "app" $name)) }}
      annotations: { checksum/setup: {{ include "gramme.setup" . | sha256sum | quote }} }
    spec:
      {{- include "gramme.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: 1
      # The pod is ready only after this, so `helm --wait` and Argo CD wait for the resize.
      initContainers:
        - name: resize
          {{- include "gramme.controllerContainer" . | nindent 10 }}
          args: {{ append $args "--once" | toJson }}
      containers:
        - name: controller
          {{- include "gramme.controllerContainer" . | nindent 10 }}
          args: {{ toJson $args }}
      volumes:
        - { name: scratch, emptyDir: { medium: Memory } }
        - name: setup
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: {{ $name }} }
              {{- if include "gramme.certificate" . }}
              - {{ include "gramme.caSource" . }}
              {{- end }}
              {{- range $user, $table := .Values.users }}
              {{- range $nth, $token := $table.tokens }}
              # If it is missing, the controller says so, and does its other work.
              - secret:
                  name: {{ quote $token.secret }}
                  optional: true
                  items: [{ key: {{ $token.key | default "token" | quote }}, path: "token-{{ $nth }}-{{ $user }}" }]
              {{- end }}
              {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $nodes }}], verbs: [get] }
  - { apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $nodes }}], verbs: [patch] }
  - { apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: {{ toJson $claims }}, verbs: [get, patch] }
  - { apiGroups: [""], resources: [secrets], resourceNames: [{{ quote $secret }}], verbs: [get] }
  {{- if not .Values.existingSecret }}
  # Kubernetes cannot limit this to one name.
  - { apiGroups: [""], resources: [secrets], verbs: [create] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects: [{ kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }]
