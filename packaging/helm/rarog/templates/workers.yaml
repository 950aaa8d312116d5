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
{{ include "rarog.server" (dict "root" . "component" "worker" "values" $values "args" $args "env" list) }}
