{{- if not .Values.existingSecret }}
{{- $name := include "gramme.name" . }}
{{- $domain := include "gramme.domain" . }}
# Generated once, and kept on uninstall: without it, the volumes are of no use.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "gramme.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
{{- with lookup "v1" "Secret" .Release.Namespace $name }}
data: {{ toJson .data }}
{{- else }}
{{- $ca := genCA (printf "Gramme cluster %s" $name) 3650 }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := list (printf "*.%s" $domain) $name $service (printf "%s.svc" $service) (printf "%s.svc.cluster.local" $service) "localhost" }}
{{- $node := genSignedCert $name (list "127.0.0.1") (concat $hosts .Values.extraHosts) 3650 $ca }}
{{- $seed := printf "format = 1\nseed = %q\nn = 3\npartitions = %d\n" (randAlphaNum 48) (int .Values.partitions) }}
{{- range until 3 }}
{{- $host := printf "%s-%d.%s" $name . $domain }}
{{- $seed = printf "%s\n[[node]]\nname = \"%s-%d\"\naddress = \"%s:7402\"\nhttp = \"%s:7400\"\n" $seed $name . $host $host }}
{{- end }}
data:
  seed.toml: {{ b64enc $seed }}
  token: {{ randAlphaNum 32 | b64enc }}
  ca.pem: {{ b64enc $ca.Cert }}
  node.pem: {{ b64enc $node.Cert }}
  node.key: {{ b64enc $node.Key }}
{{- end }}
{{- end }}
