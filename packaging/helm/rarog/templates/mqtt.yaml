{{- if .Values.mqtt.enabled -}}
{{- $name := printf "%s-mqtt" (include "rarog.name" .) -}}
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}}
data:
  # The settings of docker/mosquitto.conf, which explains them.
  mosquitto.conf: |
    listener {{ .Values.mqtt.port }}
    allow_anonymous true
    persistence true
    persistence_location /mosquitto/data/
    autosave_on_changes true
    autosave_interval 1
    max_queued_messages 0
    max_queued_bytes 1073741824
    max_inflight_messages 65534
    set_tcp_nodelay true
    log_type error
    log_type warning
    log_type notice
---
{{ include "rarog.statefulSet" (dict "root" . "component" "mqtt" "values" .Values.mqtt) }}
      volumes: [{name: config, configMap: {name: {{ $name }}}}]
      containers:
        - name: mosquitto
          image: {{ include "rarog.image" (dict "image" .Values.mqtt.image "tag" "2.0.22") }}
          command: [mosquitto, -c, /mosquitto/config/mosquitto.conf]
          securityContext: {{ include "rarog.containerSecurity" (dict "root" .) }}
          resources: {{ toJson .Values.mqtt.resources }}
          env: {{ toJson .Values.mqtt.extraEnv }}
          ports: [{name: mqtt, containerPort: {{ .Values.mqtt.port }}}]
          readinessProbe: {tcpSocket: {port: mqtt}}
          volumeMounts: [{name: config, mountPath: /mosquitto/config}, {name: data, mountPath: /mosquitto/data}]
{{- end }}
