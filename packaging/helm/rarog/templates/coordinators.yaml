{{- $name := include "rarog.name" . -}}
{{- $values := .Values.coordinator -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-coordinator" $name) -}}
{{- if and $installed (ge (int $installed.spec.replicas) (mul 2 (int $values.replicas))) -}}
{{- fail "the remaining coordinators must be a majority of the present ones: coordinator.replicas can decrease from 5 to 3; for 1, move to a new release with `rarog backup`" -}}
{{- end -}}
{{- $selector := printf "--worker-label-selector=app.kubernetes.io/instance=%s,app.kubernetes.io/component=worker" .Release.Name -}}
{{- $args := list "coordinator" "--ha" "--raft-data-dir=/var/lib/rarog/coordinator" $selector -}}
{{- $env := list (dict "name" "RAROG_SCALING_MIN_WORKERS" "value" "0") -}}
{{- with .Values.autoscaling }}{{ if .enabled -}}
{{- $args = concat $args (list (printf "--scaling-min-workers=%d" (int $.Values.workers.replicas)) (printf "--scaling-max-workers=%d" (int .maxWorkers))) -}}
{{- $args = concat $args (list (print "--scaling-cooldown=" .cooldown) (printf "--scaling-stateful-set=%s-worker" $name)) -}}
{{- range .pipelines }}{{ $args = append $args (print "--scaling-pipeline=" .) }}{{ end -}}
{{- end }}{{ end -}}
{{- $url := printf "%s://$(POD_NAME).%s-coordinator.%s.svc:%d" (include "rarog.scheme" .) $name .Release.Namespace (int $values.port) -}}
{{- $pods := dict "root" . "component" "coordinator" "values" $values "args" $args "env" (append $env (dict "name" "RAROG_COORDINATOR" "value" $url)) -}}
{{ include "rarog.server" $pods }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, labels: {{ include "rarog.labels" (dict "root" .) }}, annotations: {{ $values.service.annotations | default dict | toJson }}}
spec:
  type: {{ $values.service.type }}
  selector: {{ include "rarog.labels" $pods }}
  ports: [{name: cluster, port: {{ $values.service.port | default $values.port }}, targetPort: api}]
{{- if not $values.serviceAccountName }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}-coordinator}
{{- end }}
{{- if .Values.rbac.create }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}-coordinator}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch{{ if .Values.workers.listeners }}, patch{{ end }}]}
  - {apiGroups: [""], resources: [secrets], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, list, watch]}
  {{- if .Values.autoscaling.enabled }}
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}-worker], verbs: [patch]}
  {{- end }}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ $name }}-coordinator-leader], verbs: [create, patch]}
  - {apiGroups: [rarog.dev], resources: [pipelinegroups, pipelinegroups/status], verbs: [get, list, watch, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}-coordinator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-coordinator}
subjects:
  - kind: ServiceAccount
    name: {{ $values.serviceAccountName | default (printf "%s-coordinator" $name) | quote }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}
{{- if and .Values.rbac.create (ne (toString .Values.rbac.readNodes) "false") }}
{{- $zones := printf "%s-%s-zones" .Release.Namespace $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $zones }}}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $zones }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $zones }}}
subjects:
  - kind: ServiceAccount
    name: {{ $values.serviceAccountName | default (printf "%s-coordinator" $name) | quote }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}
{{- if ne (toString .Values.uninstallHook) "false" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-release
  annotations: {helm.sh/hook: pre-delete, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded,hook-failed"}
spec:
  activeDeadlineSeconds: 120
  template:
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      serviceAccountName: {{ $values.serviceAccountName | default (printf "%s-coordinator" $name) | quote }}
      securityContext: {{ include "rarog.podSecurity" . }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      tolerations: {{ toJson $values.tolerations }}
      nodeSelector: {{ toJson $values.nodeSelector }}
      containers:
        - name: rarog
          image: {{ include "rarog.image" (dict "image" .Values.image "tag" .Chart.AppVersion) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{ include "rarog.containerSecurity" $pods }}
          resources: {{ toJson $values.resources }}
          args: [coordinator, --ha, --release-resources, --coordinator-id={{ $name }}-coordinator-0]
{{- end }}
