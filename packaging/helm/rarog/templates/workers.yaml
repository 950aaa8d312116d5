{{- $name := include "rarog.name" . -}}
{{- $scheme := include "rarog.scheme" . -}}
{{- $values := .Values.workers -}}
{{- $address := printf "--advertise-address=%s://$(POD_NAME).%s-worker.%s.svc:%d" $scheme $name .Release.Namespace (int $values.port) -}}
{{- $args := list "server" "--worker-id=$(POD_NAME)" "--state-dir=/var/lib/rarog/server" $address -}}
{{- range until (int .Values.coordinator.replicas) -}}
{{- $url := printf "%s://%s-coordinator-%d.%s-coordinator.%s.svc:%d" $scheme $name . $name $.Release.Namespace (int $.Values.coordinator.port) -}}
{{- $args = append $args (print "--coordinator=" $url) -}}
{{- end -}}
{{- range $option, $allowed := dict "files" $values.allowFiles "hosts" $values.allowHosts "listen" $values.allowListen -}}
{{- with $allowed }}{{ $args = append $args (printf "--allow-%s=%s" $option (join "," .)) }}{{ end -}}
{{- end -}}
{{- if $values.enableMetrics -}}
{{- $args = concat $args (list "--metrics" (printf "--metrics-port=%d" (int $values.metricsPort))) -}}
{{- end -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-worker" $name) -}}
{{- if and .Values.autoscaling.enabled $installed -}}
{{- $values = set (deepCopy $values) "replicas" $installed.spec.replicas -}}
{{- end -}}
{{- $listeners := list -}}
{{- range $values.listeners }}{{ $listeners = append $listeners (printf "%s=%s" .name .pipeline) }}{{ end -}}
{{- $pods := dict "root" . "component" "worker" "values" $values "args" $args "env" list -}}
{{- /* Without a cluster to look at, a fixed number would undo the scaling at every sync. */ -}}
{{- $_ := set $pods "omitsReplicas" (and .Values.autoscaling.enabled (not $installed)) -}}
{{- with $listeners }}{{ $_ := set $pods "annotations" (dict "rarog.dev/listeners" (join "," .)) }}{{ end -}}
{{ include "rarog.server" $pods }}
{{- $labels := include "rarog.labels" (dict "root" .) }}
{{- with $values.service }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}-workers, labels: {{ $labels }}, annotations: {{ .annotations | default dict | toJson }}}
spec:
  type: {{ .type | default "ClusterIP" }}
  selector: {{ include "rarog.labels" $pods }}
  ports: [{name: workers, port: {{ .port | default $values.port }}, targetPort: api}]
{{- end }}
{{- range $values.listeners }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}-{{ .name }}, labels: {{ $labels }}, annotations: {{ .annotations | default dict | toJson }}}
spec:
  type: {{ .type | default "ClusterIP" }}
  selector: {{ set (include "rarog.labels" $pods | fromYaml) (print "listener.rarog.dev/" .name) "true" | toJson }}
  ports: [{name: input, port: {{ .port }}}]
{{- end }}
