{{- $name := include "gramme.name" . }}
{{- $tls := include "gramme.certificate" . | empty | ternary "/etc/gramme" "/etc/gramme-tls" }}
# The list of pods is here and not in their template, so that a resize restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
data:
  gramme.toml: |
    [cluster]
    seed_file = "/etc/gramme/seed.toml"
    seeds = [
    {{- range until (int .Values.replicas) }}
      "{{ $name }}-{{ . }}.{{ include "gramme.domain" $ }}:7402",
    {{- end }}
    ]

    [storage]
    data_dir = "/var/lib/gramme/data"

    [listen]
    http = "[::]:7400"
    resp = "[::]:7401"
    peer = "[::]:7402"

    [security]
    token_file = "/etc/gramme/token"

    [tls]
    cert = "{{ $tls }}/node.pem"
    key = "{{ $tls }}/node.key"
    ca = "{{ $tls }}/ca.pem"
