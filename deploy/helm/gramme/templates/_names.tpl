{{/* The name of the StatefulSet and of the Service. It leaves room for the suffixes of jobs and pods. */}}
{{- define "gramme.name" -}}
{{- $name := contains "gramme" .Release.Name | ternary .Release.Name (printf "%s-gramme" .Release.Name) -}}
{{- if gt (len $name) 40 }}{{ fail (printf "the name %s is too long: choose a release name of at most 33 characters" $name) }}{{ end -}}
{{- $name -}}
{{- end }}

{{/* A pod's host is its name, a dot, and this. */}}
{{- define "gramme.domain" -}}
{{ include "gramme.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "gramme.secret" -}}
{{ .Values.existingSecret | default (include "gramme.name" .) }}
{{- end }}

{{- define "gramme.labels" -}}
app.kubernetes.io/name: gramme
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
