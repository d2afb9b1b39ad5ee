{{- if .Values.monitoring.enabled }}
{{- $name := include "gramme.name" . }}
{{- $labels := merge (include "gramme.labels" . | fromJson) .Values.monitoring.labels }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  # The headless Service also has the nodes that are not ready.
  selector:
    matchLabels:
      app.kubernetes.io/name: gramme
      app.kubernetes.io/instance: {{ quote .Release.Name }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: http
      scheme: https
      tlsConfig:
        serverName: {{ $name }}
        ca: { secret: {{ include "gramme.ca" . }} }
      authorization:
        credentials:
          name: {{ required "monitoring needs monitoring.tokenSecret: a Secret with the token of `gramme user add prometheus metrics`" .Values.monitoring.tokenSecret }}
          key: token
      # The alerts take each job for a cluster.
      relabelings: [{ targetLabel: job, replacement: {{ .Release.Namespace }}/{{ $name }} }]
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson $labels }}
spec:
  groups:
    {{- range (.Files.Get "files/alerts.yml" | fromYaml).groups }}
    - {{ toJson . }}
    {{- end }}
    {{- if or .Values.backup.location .Values.backup.restorePoints.location }}
    # These need kube-state-metrics.
    - name: gramme-backup
      rules:
        {{- if .Values.backup.location }}
        {{- $cronJob := printf "{namespace=%q,cronjob=\"%s-backup\"}" .Release.Namespace $name }}
        - alert: GrammeBackupFails
          expr: |
            kube_cronjob_status_last_schedule_time{{ $cronJob }}
              > (kube_cronjob_status_last_successful_time{{ $cronJob }} or kube_cronjob_created{{ $cronJob }})
              unless kube_cronjob_status_active{{ $cronJob }} > 0
          for: 10m
          labels: { severity: page }
          annotations:
            summary: The last backup of {{ .Release.Namespace }}/{{ $name }} has failed
            description: Read the logs of the last pod of the CronJob {{ $name }}-backup, and fix the cause.
        {{- end }}
        {{- if .Values.backup.restorePoints.location }}
        # The nodes notice a follower that is late only once it has stored a point.
        - alert: GrammeFollowerRestarts
          expr: |
            increase(kube_pod_container_status_restarts_total{namespace={{ quote .Release.Namespace }},pod=~"{{ $name }}-backup-follow-.+"}[30m]) > 3
          labels: { severity: page }
          annotations:
            summary: The follower of {{ .Release.Namespace }}/{{ $name }} keeps failing, and stores no restore points
            description: Read the log of the Deployment {{ $name }}-backup-follow, and fix the cause.
        {{- end }}
    {{- end }}
{{- end }}
