{{/* Leaves room for a component, an ordinal and a revision hash in a label. */}}
{{- define "rarog.name" -}}
{{- .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-rarog" .Release.Name) (contains "rarog" .Release.Name)) | trunc 36 | trimSuffix "-" -}}
{{- end -}}

{{- define "rarog.scheme" -}}{{ ternary "https" "http" .Values.tls.enabled }}{{- end -}}
{{- define "rarog.keySecret" -}}{{ .Values.auth.existingSecret | default (printf "%s-key" (include "rarog.name" .)) }}{{- end -}}
{{- define "rarog.tlsSecret" -}}{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "rarog.name" .)) }}{{- end -}}

{{/* Takes a dict of image and default tag. A tag such as 1.2 is a number in YAML. */}}
{{- define "rarog.image" -}}
{{- if kindIs "string" .image }}{{ quote .image }}
{{- else if .image.digest }}{{ printf "%s@%s" .image.repository .image.digest | quote }}
{{- else }}{{ printf "%s:%s" .image.repository (.image.tag | default .tag | toString) | quote }}{{ end -}}
{{- end -}}

{{/* Values from 0.3.0 lack the newer keys under `helm upgrade --reuse-values`, so their defaults are here. */}}
{{- define "rarog.podSecurity" -}}
{{- $own := dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001 "fsGroupChangePolicy" "OnRootMismatch" -}}
{{- .Values.podSecurityContext | default (set $own "seccompProfile" (dict "type" "RuntimeDefault")) | toJson -}}
{{- end -}}

{{/* The following templates take a dict of root, component and values. */}}
{{- define "rarog.labels" -}}
{app.kubernetes.io/name: rarog, app.kubernetes.io/instance: {{ .root.Release.Name | quote }}{{ with .component }}, app.kubernetes.io/component: {{ . }}{{ end }}}
{{- end -}}

{{/* A headless service, and the start of a StatefulSet up to its pod's containers. Raft needs all pods to start, and to have
names, before any is ready. */}}
{{- define "rarog.statefulSet" -}}
{{- $name := printf "%s-%s" (include "rarog.name" .root) .component -}}
{{- $labels := include "rarog.labels" . -}}
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports: [{name: {{ ternary "mqtt" "api" (eq .component "mqtt") }}, port: {{ .values.port }}}]
---
{{- if or .omitsReplicas (gt (int .values.replicas) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec: {maxUnavailable: 1, selector: {matchLabels: {{ $labels }}}}
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}, labels: {{ $labels }}, annotations: {{ .annotations | default dict | toJson }}}
spec:
  serviceName: {{ $name }}
  {{- if not .omitsReplicas }}
  replicas: {{ ternary .values.replicas 1 (hasKey .values "replicas") }}
  {{- end }}
  podManagementPolicy: Parallel
  minReadySeconds: {{ .values.minReadySeconds | default 0 }}
  selector: {matchLabels: {{ $labels }}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .values.persistence.size | quote }}}}
        {{- with .values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
  template:
    metadata: {labels: {{ merge (fromYaml $labels) (.values.podLabels | default dict) | toJson }}, annotations: {{ toJson .values.podAnnotations }}}
    spec:
      # Service links would define variables such as RAROG_PORT, which are options.
      enableServiceLinks: false
      {{- with .values.serviceAccountName | default (ternary $name "" (eq .component "coordinator")) }}
      serviceAccountName: {{ quote . }}
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      terminationGracePeriodSeconds: {{ .values.terminationGracePeriodSeconds | default 30 }}
      securityContext: {{ include "rarog.podSecurity" .root }}
      {{- with .values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .values.topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- end }}
      imagePullSecrets: {{ toJson .root.Values.imagePullSecrets }}
      tolerations: {{ toJson .values.tolerations }}
      nodeSelector: {{ toJson .values.nodeSelector }}
      {{- if .values.affinity }}
      affinity: {{ toJson .values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ $labels }}}}}
            - {weight: 100, podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: {{ $labels }}}}}
      {{- end }}
{{- end -}}

{{- define "rarog.containerSecurity" -}}
{{- with .root.Values.securityContext }}{{ toJson . }}{{ else -}}
{readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
{{- end -}}
{{- end -}}

{{/* The whole StatefulSet of coordinators or workers. The dict also has args and env. */}}
{{- define "rarog.server" -}}
{{- $root := .root.Values -}}
{{- $hasKeys := and $root.auth.keysFile (eq .component "coordinator") -}}
{{- $probe := printf "port: api, scheme: %s" (include "rarog.scheme" .root | upper) -}}
{{ include "rarog.statefulSet" . }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $root.tls.enabled }}
        - {name: tls, secret: {secretName: {{ include "rarog.tlsSecret" .root }}, defaultMode: 288}}
        {{- end }}
        - name: keys
          secret:
            secretName: {{ include "rarog.keySecret" .root }}
            defaultMode: 288
            items: [{key: api-key, path: api-key}{{ if $hasKeys }}, {key: keys.json, path: keys.json}{{ end }}]
        {{- range .values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
      containers:
        - name: rarog
          image: {{ include "rarog.image" (dict "image" $root.image "tag" .root.Chart.AppVersion) }}
          imagePullPolicy: {{ $root.image.pullPolicy }}
          securityContext: {{ include "rarog.containerSecurity" . }}
          resources: {{ toJson .values.resources }}
          args:
            {{- range concat .args (list (print "--bind=" ($root.bind | default "0.0.0.0")) (printf "--port=%d" (int .values.port))) }}
            - {{ quote . }}
            {{- end }}
            {{- if $root.tls.enabled }}
            - --tls-cert=/etc/rarog-tls/tls.crt
            - --tls-key=/etc/rarog-tls/tls.key
            - --tls-ca-cert=/etc/rarog-tls/ca.crt
            {{- end }}
            {{- if $hasKeys }}
            - --api-keys=/etc/rarog-keys/keys.json
            {{- end }}
            {{- range .values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: RAROG_API_KEY_FILE, value: /etc/rarog-keys/api-key}
            {{- if $root.tls.enabled }}
            - {name: RAROG_CA_CERT, value: /etc/rarog-tls/ca.crt}
            {{- end }}
            {{- with $root.logLevel }}
            - {name: RUST_LOG, value: {{ quote . }}}
            {{- end }}
            {{- range concat .env .values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: api, containerPort: {{ .values.port }}}
            {{- if .values.enableMetrics }}
            - {name: metrics, containerPort: {{ .values.metricsPort }}}
            {{- end }}
          startupProbe: {httpGet: {path: /health, {{ $probe }}}, periodSeconds: 1, timeoutSeconds: 3, failureThreshold: 300}
          livenessProbe: {httpGet: {path: /health, {{ $probe }}}, periodSeconds: 10, timeoutSeconds: 5}
          readinessProbe: {httpGet: {path: /ready, {{ $probe }}}, periodSeconds: 2, timeoutSeconds: 3}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rarog}
            - {name: tmp, mountPath: /tmp}
            {{- if $root.tls.enabled }}
            - {name: tls, mountPath: /etc/rarog-tls, readOnly: true}
            {{- end }}
            - {name: keys, mountPath: /etc/rarog-keys, readOnly: true}
            {{- range .values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
{{- end -}}
