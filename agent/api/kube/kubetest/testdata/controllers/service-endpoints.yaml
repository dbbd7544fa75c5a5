# Endpoints go with their Service, also after a finalizer.
- {do: POST $CORE/services, body: {metadata: {name: db}, spec: {clusterIP: None}}, only: [kind]}
- {do: POST $CORE/endpoints, body: {metadata: {name: db, annotations: {initialize: "7"}}}, only: [kind]}
- {do: "DELETE $CORE/services/db?dryRun=All", only: [kind]}
- {do: GET $CORE/endpoints/db, only: [metadata.annotations]}
- {do: DELETE $CORE/services/db, only: [kind]}
- {do: GET $CORE/endpoints/db, await: true}
- {do: POST $CORE/services, body: {metadata: {name: held, finalizers: [example.com/hold]}, spec: {clusterIP: None}}, only: [kind]}
- {do: POST $CORE/endpoints, body: {metadata: {name: held}}, only: [kind]}
- {do: DELETE $CORE/services/held, only: [kind]}
- {do: GET $CORE/endpoints/held, only: [kind], await: true}
- {do: PATCH $CORE/services/held, type: merge, body: {metadata: {finalizers: null}}, only: [kind]}
- {do: GET $CORE/endpoints/held, await: true}
# A Service that selects no Pod has one empty slice.
- {do: POST $CORE/services, body: {metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}, only: [kind]}
- do: GET /apis/discovery.k8s.io/v1/namespaces/$NS/endpointslices
  only: [items.*.metadata.labels, items.*.addressType, items.*.endpoints, items.*.ports]
  await: true
# A slice needs no Service.
- do: POST /apis/discovery.k8s.io/v1/namespaces/$NS/endpointslices
  body: {metadata: {name: loose}, addressType: IPv4, endpoints: [{addresses: [198.51.100.1, 198.51.100.2], conditions: {ready: true}}], ports: [{name: http, port: 80}, {name: any}]}
  only: [metadata.labels, endpoints, ports]
