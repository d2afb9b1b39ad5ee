{{/* The fields that all pods share. */}}
{{- define "gramme.pod" -}}
securityContext: {{ toJson .Values.podSecurityContext }}
# With a lower value, musl does not resolve the pods' hosts.
dnsConfig: { options: [{ name: ndots, value: "5" }] }
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "gramme.container" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion | toJson | trimAll "\"" -}}
image: "{{ .Values.image.repository }}:{{ $tag }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: ["ALL"] }
{{- end }}

{{/* The variables with which a command reaches the cluster. */}}
{{- define "gramme.client" -}}
- { name: GRAMME_NODE, value: "https://{{ include "gramme.name" . }}:7400" }
- { name: GRAMME_TIMEOUT_FACTOR, value: {{ dig "server" "timeout_factor" 1 .Values.settings | toJson | quote }} }
{{- end }}
