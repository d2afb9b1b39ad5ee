{{- /* toToml would write whole numbers as floats. */}}
{{- define "gramme.setup" -}}
{{- range $bucket, $settings := .Values.buckets }}
[buckets.{{ toJson $bucket }}]
{{- range $name, $value := $settings }}
{{ toJson $name }} = {{ toJson $value }}
{{- end }}
{{- end }}
{{- range $user, $table := .Values.users }}
[users.{{ toJson $user }}]
rights = {{ toJson $table.rights }}
{{- if hasKey $table "tokens" }}
tokens = [{{ range $nth, $_ := $table.tokens }}{ file = "token-{{ $nth }}-{{ $user }}" },{{ end }}]
{{- end }}
{{- end }}
{{- end }}
# The file for `gramme apply`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "gramme.name" . }}-controller
  labels: {{ include "gramme.labels" . }}
data:
  setup.toml: {{ include "gramme.setup" . | toJson }}
