{{- if .Values.monitoring.enabled }}
{{- $name := include "gramme.name" . }}
{{- $labels := merge (include "gramme.labels" . | fromYaml) .Values.monitoring.labels }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  # The headless Service also has the nodes that are not ready.
  selector:
    matchLabels:
      {{- include "gramme.labels" . | nindent 6 }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: http
      scheme: https
      tlsConfig:
        serverName: {{ $name }}
        ca: { secret: { name: {{ include "gramme.secret" . }}, key: ca.pem } }
      authorization:
        credentials:
          name: {{ required "monitoring needs monitoring.tokenSecret: a Secret with the token of `gramme user add prometheus metrics`" .Values.monitoring.tokenSecret }}
          key: token
      relabelings: [{ targetLabel: job, replacement: {{ $name }} }]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec: {{ .Files.Get "files/alerts.yml" | fromYaml | toJson }}
{{- end }}
