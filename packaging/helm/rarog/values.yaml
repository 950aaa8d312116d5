# See docs/operate/kubernetes.md.
image:
  repository: rarog
  tag: ""                    # by default the chart's appVersion
  digest: ""                 # sha256:…, instead of the tag
  pullPolicy: IfNotPresent
imagePullSecrets: []
logLevel: ""                 # RUST_LOG
fullnameOverride: ""
bind: 0.0.0.0                # "[::]" for IPv6 and dual stack
podSecurityContext: {}       # replaces the default, which runs as 10001; on OpenShift: {runAsNonRoot: true}
securityContext: {}          # replaces the default of the containers
uninstallHook: true          # a Job sets the PipelineGroups to Ready=Unknown

auth:
  existingSecret: ""         # with the key `api-key`; by default one is generated
  keysFile: false            # the Secret also has `keys.json`, with keys and roles for --api-keys
tls:
  enabled: false
  existingSecret: ""         # with tls.crt, tls.key and ca.crt; by default a CA and a certificate are generated
rbac:
  create: true
  readNodes: true            # a ClusterRole, with which servers get the zones of their nodes

coordinator:
  replicas: 3                # 1, 3 or 5
  port: 9100
  apiKey: ""                 # instead of a generated key
  service: {type: ClusterIP, annotations: {}}
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 1Gi}
  persistence: {size: 1Gi, storageClass: ""}
  minReadySeconds: 30        # between two pods of an upgrade; at least the lifetime of cached DNS records
  serviceAccountName: ""     # an existing one
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  extraEnv: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  topologySpreadConstraints: []
  tolerations: []
  nodeSelector: {}
  affinity: {}               # by default, pods prefer different nodes

workers:
  replicas: 3
  port: 9000
  enableMetrics: false       # also serve /metrics on metricsPort
  metricsPort: 9090
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 2Gi}
  persistence: {size: 10Gi, storageClass: ""}
  minReadySeconds: 30
  terminationGracePeriodSeconds: 60
  allowFiles: [none]         # what programs may use; see docs/operate/security.md
  allowHosts: []             # empty: all
  allowListen: []
  listeners: []              # Services that follow a pipeline: {name, pipeline: GROUP/NAME, port, type, annotations, from}
  service: {}                # a Service over the REST APIs of all workers: {type, port, annotations}
  serviceAccountName: ""
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  extraEnv: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  topologySpreadConstraints: []
  tolerations: []
  nodeSelector: {}
  affinity: {}

# The leader scales the workers between workers.replicas and maxWorkers. See docs/operate/scaling.md.
autoscaling:
  enabled: false
  maxWorkers: 10
  cooldown: 60s
  pipelines: []              # GROUP/NAME=MIN-MAX

# A broker for trying things out. It has no authentication.
mqtt:
  enabled: false
  image: eclipse-mosquitto:2.0.22
  port: 1883
  resources:
    requests: {cpu: 50m, memory: 32Mi}
  persistence: {size: 2Gi, storageClass: ""}
  serviceAccountName: ""
  extraEnv: []
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  topologySpreadConstraints: []
  tolerations: []
  nodeSelector: {}
  affinity: {}

monitoring:
  enabled: false             # a ServiceMonitor for the Prometheus Operator
  labels: {}
  prometheus: {scrapeInterval: ""}
ingress:
  enabled: false
  className: ""
  host: ""
  annotations: {}
  tlsSecret: ""
networkPolicy:
  enabled: false             # only the release's own pods, and the peers in `from`, may connect
  from: []
