{{- $name := include "gramme.name" . }}
# Clients connect to this name. Only nodes that are ready are behind it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  {{- range $field, $value := omit .Values.service "annotations" }}
  {{ $field }}: {{ toJson $value }}
  {{- end }}
  selector: { app: {{ $name }} }
  ports:
    - { name: http, port: 7400 }
    - { name: redis, port: 7401 }
---
# Gives each node a name of its own. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{ set (include "gramme.labels" . | fromJson) "app.kubernetes.io/component" "peers" | toJson }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: {{ $name }} }
  ports:
    - { name: http, port: 7400 }
    - { name: peer, port: 7402 }
