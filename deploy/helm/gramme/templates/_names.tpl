{{/* The name of the StatefulSet and of the Service. It leaves room for the suffixes of jobs and pods. */}}
{{- define "gramme.name" -}}
{{- $name := contains "gramme" .Release.Name | ternary .Release.Name (printf "%s-gramme" .Release.Name) -}}
{{- $name = .Values.fullnameOverride | default $name -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) -}}
{{- fail (printf "%s cannot name the pods: set fullnameOverride to at most 40 letters, digits and hyphens, with a letter first" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* A pod's host is its name, a dot, and this. */}}
{{- define "gramme.domain" -}}
{{ include "gramme.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "gramme.secret" -}}
{{ .Values.existingSecret | default (include "gramme.name" .) }}
{{- end }}

{{/* The Secret with the nodes' certificate in cert-manager's form, or nothing. */}}
{{- define "gramme.certificate" -}}
{{ .Values.certificate.secret | default (empty .Values.certificate.issuerRef | ternary "" (printf "%s-tls" (include "gramme.name" .))) }}
{{- end }}

{{/* The name of the Secret with the CA, and its key there, as JSON. */}}
{{- define "gramme.ca" -}}
{{- $certificate := include "gramme.certificate" . -}}
{{ dict "name" ($certificate | default (include "gramme.secret" .)) "key" (empty $certificate | ternary "ca.pem" "ca.crt") | toJson }}
{{- end }}

{{/* A source that puts ca.pem into a projected volume. */}}
{{- define "gramme.caSource" -}}
{{- $ca := include "gramme.ca" . | fromJson -}}
secret: { name: {{ quote $ca.name }}, items: [{ key: {{ $ca.key }}, path: ca.pem }] }
{{- end }}

{{/* The names by which clients reach the Service, as JSON. */}}
{{- define "gramme.hosts" -}}
{{- $name := include "gramme.name" . -}}
{{- $service := printf "%s.%s.svc" $name .Release.Namespace -}}
{{ concat (list $name (trimSuffix ".svc" $service) $service (printf "%s.%s" $service .Values.clusterDomain)) .Values.extraHosts | toJson }}
{{- end }}

{{/* Labels as JSON. Where two have the same name, the chart's own wins, since selectors depend on it. */}}
{{- define "gramme.labels" -}}
{{ merge (dict "app.kubernetes.io/name" "gramme" "app.kubernetes.io/instance" .Release.Name) .Values.commonLabels | toJson }}
{{- end }}

{{- define "gramme.podLabels" -}}
{{ merge .own (include "gramme.labels" .root | fromJson) .root.Values.podLabels | toJson }}
{{- end }}
