# The status and scale subresources, and the generation.
- do: POST $APPS/statefulsets
  body:
    metadata: {name: db}
    spec:
      serviceName: db
      selector: {matchLabels: {app: db}}
      template:
        metadata: {labels: {app: db}}
        spec: {containers: [{name: db, image: "skein/demo:v1"}]}
    status: {replicas: 7}
  save: {first: .}
  only: &parts [metadata.generation, metadata.resourceVersion, metadata.labels, spec.replicas, status]
- {do: PUT $APPS/statefulsets/db/status, from: first, body: {spec: {replicas: 5}, status: {replicas: 1, observedGeneration: 1}}, save: {second: .}, only: *parts}
- {do: PUT $APPS/statefulsets/db/status, from: first, body: {status: {replicas: 2}}}
- {do: PUT $APPS/statefulsets/db, from: second, body: {spec: {replicas: 2}, status: {replicas: 9}}, only: *parts}
- {do: PATCH $APPS/statefulsets/db, type: merge, body: {metadata: {labels: {a: b}}}, only: *parts}
- {do: PATCH $APPS/statefulsets/db/status, type: merge, body: {status: {readyReplicas: 1}}, only: *parts}
- {do: GET $APPS/statefulsets/db/status}
- {do: GET $APPS/statefulsets/db/scale, save: {scale: .}}
- {do: PUT $APPS/statefulsets/db/scale, from: scale, body: {spec: {replicas: 3}}}
- {do: PUT $APPS/statefulsets/db/scale, from: scale, body: {spec: {replicas: 4}}}
- {do: PATCH $APPS/statefulsets/db/scale, type: merge, body: {spec: {replicas: -1}}}
- {do: "PATCH $APPS/statefulsets/db/scale?dryRun=All", type: merge, body: {spec: {replicas: 8}}}
- {do: GET $APPS/statefulsets/db, differs: Field ownership, at: [metadata.managedFields.*.time]}
- {do: GET $APPS/statefulsets/missing/scale}
- {do: DELETE $APPS/statefulsets/db/status}
- {do: POST $CORE/pods, body: {metadata: {name: p}, spec: {containers: [{name: c, image: "skein/demo:v1"}]}}, only: [kind]}
- {do: PATCH $CORE/pods/p/status, type: strategic, body: {status: {conditions: [{type: example.com/Checked, status: "True"}]}}, only: [metadata.generation, status.conditions]}
- {do: POST $CORE/services, body: {metadata: {name: lb}, spec: {type: LoadBalancer, loadBalancerClass: example.com/lb, ports: [{port: 8081}]}}, only: [status]}
- {do: PATCH $CORE/services/lb/status, type: merge, body: {status: {loadBalancer: {ingress: [{ip: 192.0.2.7}]}}}, only: [status]}
