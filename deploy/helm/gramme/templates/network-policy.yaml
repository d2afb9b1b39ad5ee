{{- if .Values.networkPolicy.enabled }}
{{- $name := include "gramme.name" . }}
# It takes effect only if the cluster's network plugin enforces network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{ include "gramme.labels" . }}
spec:
  podSelector:
    matchLabels: { app: {{ $name }} }
  policyTypes: [Ingress, Egress]
  ingress:
    # Nodes replicate on port 7402, and fetch each other's status on port 7400.
    - from: [{ podSelector: { matchLabels: { app: {{ $name }} } } }]
      ports: [{ port: 7400 }, { port: 7402 }]
    - from: [{ podSelector: { matchLabels: { {{ $name }}-client: "true" } } }]
      ports: [{ port: 7400 }, { port: 7401 }]
    - from:
        - podSelector: { matchLabels: { app: {{ $name }}-controller } }
        - podSelector: { matchLabels: { app: {{ $name }}-backup } }
        {{- if .Values.monitoring.enabled }}
        - { namespaceSelector: {}, podSelector: { matchLabels: { app.kubernetes.io/name: prometheus } } }
        {{- end }}
      ports: [{ port: 7400 }]
    {{- range .Values.networkPolicy.ingress }}
    - {{ toJson . }}
    {{- end }}
  egress:
    - to: [{ podSelector: { matchLabels: { app: {{ $name }} } } }]
      ports: [{ port: 7400 }, { port: 7402 }]
    # DNS, wherever the cluster runs it.
    - ports: [{ port: 53, protocol: UDP }, { port: 53, protocol: TCP }]
    {{- range .Values.networkPolicy.egress }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
