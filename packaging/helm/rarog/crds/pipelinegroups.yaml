apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: pipelinegroups.rarog.dev}
spec:
  group: rarog.dev
  scope: Namespaced
  names: {kind: PipelineGroup, plural: pipelinegroups, singular: pipelinegroup}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Phase, type: string, jsonPath: .status.phase}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message'}
      schema:
        openAPIV3Schema:
          type: object
          description: VPL programs that are deployed together. The group has the name of the resource.
          required: [spec]
          properties:
            spec:
              type: object
              required: [pipelines]
              properties:
                pipelines:
                  type: array
                  minItems: 1
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    required: [name, source]
                    properties:
                      name: {type: string}
                      source: {type: string, description: The VPL program.}
                      workers: {type: integer, minimum: 1, description: The number of workers that compute it together.}
                      threads: {type: integer, minimum: 1, description: Threads on each worker.}
                      replicas: {type: integer, minimum: 1}
                      partition_key: {type: string, description: Makes replicas a spelling of workers.}
                      affinity: {type: string, description: The preferred worker.}
                      state: {type: string, enum: [checkpointed, memory, required]}
                      checkpoint_interval: {type: string, description: For example 5s.}
                      max_state: {type: string, description: For example 512MiB.}
                      paused: {type: boolean, description: "If omitted, a paused pipeline stays paused."}
                keep_state: {type: boolean, description: "false accepts edits that lose state, input, outputs or alarms."}
                routes:
                  type: array
                  description: Where injected events go.
                  items:
                    type: object
                    required: [from_pipeline, to_pipeline]
                    properties:
                      from_pipeline: {type: string}
                      to_pipeline: {type: string}
                      event_types: {type: array, items: {type: string}}
                      mqtt_topic: {type: string}
                connectors:
                  type: array
                  description: Cluster connectors, which are registered before the programs are deployed.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    required: [name, type]
                    properties:
                      name: {type: string, pattern: "^[^/?#% ]+$"}
                      type: {type: string}
                      description: {type: string}
                      params: {type: object, additionalProperties: {x-kubernetes-preserve-unknown-fields: true}}
                      secret_params:
                        type: object
                        description: Parameters whose values are in Secrets of this namespace.
                        additionalProperties:
                          type: object
                          required: [name, key]
                          properties: {name: {type: string}, key: {type: string}}
            status:
              type: object
              properties:
                observedGeneration: {type: integer}
                phase: {type: string, description: "The status of the group that runs, which can be an earlier generation."}
                revision: {type: integer}
                conditions: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}}
                diagnostics: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}}
