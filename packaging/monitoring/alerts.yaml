# Prometheus alert rules for coordinators and workers. See docs/operate/metrics.md.
groups:
  - name: rarog
    rules:
      # A job is recognized by its metrics, not by its name. The four cases: it has lost all coordinators; it has lost all
      # workers or runs; its targets are still down after a day; Prometheus has no metrics of rarog at all.
      - alert: RarogDown
        expr: >-
          group by (job, namespace) (
            (last_over_time(varpulis_cluster_raft_role[1d]) unless on (job, namespace) varpulis_cluster_raft_role)
            or (last_over_time(varpulis_active_streams[1d]) unless on (job, namespace) varpulis_active_streams)
            or (ALERTS{alertname="RarogDown"} and on (job, namespace) max by (job, namespace) (up) == 0)
          )
          or on () absent(varpulis_cluster_raft_role or varpulis_active_streams)
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "All coordinators, workers or runs are down, or cannot be scraped."}
      - alert: RarogNoLeader
        expr: max by (job, namespace) (varpulis_cluster_raft_role) < 2
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "The coordinators have no leader. Pipelines keep running, but cannot fail over."}
      - alert: RarogWorkerUnhealthy
        expr: max by (job, namespace) (varpulis_cluster_workers{status="unhealthy"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A worker is unhealthy. Run `rarog status`."}
      - alert: RarogPipelineDown
        expr: max by (job, namespace, group, pipeline) (rarog_pipeline_status{status=~"deploying|moving|failed"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "{{ $labels.group }}/{{ $labels.pipeline }} is not running. Run `rarog status`."}
      - alert: RarogPipelineDegraded
        expr: max by (job, namespace, group, pipeline) (rarog_pipeline_status{status="degraded"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }}/{{ $labels.pipeline }} is degraded. Run `rarog status`."}
      - alert: RarogProblem
        expr: max by (job, namespace, check) (rarog_problems{check!~"leader|pipeline"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The check {{ $labels.check }} fails. Run `rarog status`."}
      - alert: RarogWarning
        expr: max by (job, namespace, check) (rarog_warnings) > 0
        for: 1m
        labels: {severity: info}
        annotations: {summary: "The check {{ $labels.check }} has a warning. Run `rarog status`."}
      - alert: RarogPipelineLagging
        expr: >-
          max by (namespace, group, pipeline) (rarog_pipeline_lag_seconds) > 300
          unless on (namespace, group, pipeline) rarog_pipeline_status{status="paused"} > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The event time of {{ $labels.group }}/{{ $labels.pipeline }} is over 5 minutes behind. Run `rarog why-stalled`."}
      - alert: RarogCheckpointOld
        expr: >-
          max by (namespace, group, pipeline) (rarog_checkpoint_age_seconds) > 900
          and on (namespace, group, pipeline) rate(varpulis_events_processed_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }}/{{ $labels.pipeline }} processes events, but has no recent checkpoint."}
      - alert: RarogDeadLetters
        expr: sum by (namespace, group, pipeline) (increase(varpulis_dlq_events_total[10m])) > 0
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.group }}/{{ $labels.pipeline }} has new dead letters. Run `rarog dlq ls`."}
      - alert: RarogSessionLost
        expr: sum by (namespace, group, pipeline) (increase(rarog_connector_sessions_lost_total[10m])) > 0
        labels: {severity: critical}
        annotations: {summary: "A broker lost a session of {{ $labels.group }}/{{ $labels.pipeline }}, and the messages in it."}
