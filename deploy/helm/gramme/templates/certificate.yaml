{{- with .Values.certificate.issuerRef }}
{{- $names := list (printf "*.%s" (include "gramme.domain" $)) "localhost" }}
{{- $addresses := list "127.0.0.1" }}
{{- range include "gramme.hosts" $ | fromJsonArray }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "gramme.name" $ }}
  labels: {{ include "gramme.labels" $ }}
spec:
  issuerRef: {{ toJson . }}
  secretName: {{ include "gramme.certificate" $ | quote }}
  dnsNames: {{ toJson $names }}
  ipAddresses: {{ toJson $addresses }}
  # A node is a server to some of its peers and a client to others.
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA }
{{- end }}
