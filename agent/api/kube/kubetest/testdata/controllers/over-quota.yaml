# A workload has the condition ReplicaFailure while a quota holds back its Pods.
- {do: POST $CORE/resourcequotas, body: {metadata: {name: small}, spec: {hard: {pods: "1"}}}, only: [kind]}
- &quota {do: GET $CORE/resourcequotas/small, await: true, only: [status]}
- do: POST $CORE/replicationcontrollers
  body:
    metadata: {name: web}
    spec: {replicas: 2, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: web}]}}}
  only: [kind]
- &conditions
  do: GET $CORE/replicationcontrollers/web
  await: true
  only: [status.observedGeneration, status.conditions.*.type, status.conditions.*.status, status.conditions.*.reason]
- *quota
- {do: PATCH $CORE/replicationcontrollers/web, type: merge, body: {spec: {replicas: 1}}, only: [kind]}
- *conditions
