{{/* Generated values are looked up first, so that an upgrade keeps them. */}}
{{- if and .Values.auth.keysFile (not .Values.auth.existingSecret) }}{{ fail "auth.keysFile needs auth.existingSecret" }}{{ end }}
{{- if and .Values.coordinator.apiKey .Values.auth.existingSecret }}{{ fail "set either coordinator.apiKey or auth.existingSecret" }}{{ end }}
{{- if and .Values.tls.existingSecret (not .Values.tls.enabled) }}{{ fail "tls.existingSecret needs tls.enabled" }}{{ end }}
{{- if not .Values.auth.existingSecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (include "rarog.keySecret" .) }}
apiVersion: v1
kind: Secret
metadata: {name: {{ include "rarog.keySecret" . }}}
data:
  api-key: {{ b64enc .Values.coordinator.apiKey | default (dig "data" "api-key" (randAlphaNum 32 | b64enc) $installed) | quote }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (include "rarog.tlsSecret" .) }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {name: {{ include "rarog.tlsSecret" . }}}
{{- if $installed }}
data: {{ toJson $installed.data }}
{{- else }}
{{- $name := include "rarog.name" . }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
{{- $hosts := list "localhost" $name (printf "%s.%s" $name $domain) (printf "*.%s-coordinator.%s" $name $domain) (printf "*.%s-worker.%s" $name $domain) }}
{{- $ca := genCA (print $name "-ca") 3650 }}
{{- $own := genSignedCert $name (list "127.0.0.1") $hosts 3650 $ca }}
data: {ca.crt: {{ b64enc $ca.Cert }}, tls.crt: {{ b64enc $own.Cert }}, tls.key: {{ b64enc $own.Key }}}
{{- end }}
{{- end }}
