{{- $name := include "rarog.name" . }}
{{- $labels := include "rarog.labels" (dict "root" .) }}
{{- if .Values.monitoring.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: {{ $name }}, labels: {{ toJson .Values.monitoring.labels }}}
spec:
  selector: {matchLabels: {{ $labels }}}
  endpoints:
    # Only the headless services have a port of this name.
    - port: api
      scheme: {{ include "rarog.scheme" . }}
      {{- with dig "prometheus" "scrapeInterval" "" .Values.monitoring }}
      interval: {{ quote . }}
      {{- end }}
      {{- if .Values.tls.enabled }}
      tlsConfig: {serverName: {{ $name }}.{{ .Release.Namespace }}.svc, ca: {secret: {name: {{ include "rarog.tlsSecret" . }}, key: ca.crt}}}
      {{- end }}
{{- end }}
{{- with .Values.ingress }}{{ if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: {{ $name }}, annotations: {{ toJson .annotations }}}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls: [{hosts: [{{ quote .host }}], secretName: {{ quote .tlsSecret }}}]
  {{- end }}
  rules:
    - host: {{ required "ingress.enabled needs ingress.host" .host | quote }}
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: {{ $name }}, port: {name: cluster}}}}]}
{{- end }}{{ end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: {{ $name }}}
spec:
  podSelector: {matchLabels: {{ $labels }}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {{ $labels }}}}]
    {{- with .Values.networkPolicy.from }}
    - from: {{ toJson . }}
    {{- end }}
    {{- range .Values.workers.listeners }}
    {{- if .from }}
    - {from: {{ toJson .from }}, ports: [{port: {{ .port }}}]}
    {{- end }}
    {{- end }}
{{- end }}
