# Preconditions, finalizers and propagation policies. No garbage collector runs.
- {do: POST $CORE/configmaps, body: {metadata: {name: a}}, save: {uid: metadata.uid, rv: metadata.resourceVersion}}
- {do: "DELETE $CORE/configmaps/a?dryRun=All"}
- {do: DELETE $CORE/configmaps/a, body: {preconditions: {uid: 22222222-2222-2222-2222-222222222222}}}
- {do: DELETE $CORE/configmaps/a, body: {preconditions: {resourceVersion: "1"}}}
- {do: DELETE $CORE/configmaps/a, body: {propagationPolicy: Sideways}}
- {do: DELETE $CORE/configmaps/a, body: {preconditions: {uid: $uid, resourceVersion: $rv}}}
- {do: DELETE $CORE/configmaps/a}
- {do: POST $CORE/configmaps, body: {metadata: {name: held, finalizers: [example.com/one, example.com/two]}}, save: {rv: metadata.resourceVersion}}
- {do: DELETE $CORE/configmaps/held}
- {do: DELETE $CORE/configmaps/held}
- {do: PATCH $CORE/configmaps/held, type: json, body: [{op: add, path: /metadata/finalizers/-, value: example.com/three}]}
- {do: PATCH $CORE/configmaps/held, type: merge, body: {data: {k: v}}}
- {do: PATCH $CORE/configmaps/held, type: json, body: [{op: remove, path: /metadata/finalizers/0}]}
- {do: POST $CORE/configmaps, body: {metadata: {name: held}}}
- {do: PATCH $CORE/configmaps/held, type: merge, body: {metadata: {finalizers: null}}, only: [kind]}
- {do: GET $CORE/configmaps/held}
- {do: "GET $CORE/configmaps?watch=true&timeoutSeconds=1&resourceVersion=$rv&fieldSelector=metadata.name%3Dheld", only: ["*.type", "*.object.metadata.finalizers"]}
- {do: POST $CORE/configmaps, body: {metadata: {name: bad, finalizers: ["not valid"]}}}
- {do: POST $CORE/configmaps, body: {metadata: {name: owner}}, save: {uid: metadata.uid}}
- {do: POST $CORE/secrets, body: {metadata: {name: owned, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: $uid, controller: true, blockOwnerDeletion: true}]}}}
- {do: POST $CORE/secrets, body: {metadata: {name: bad, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner}]}}}
- do: POST $CORE/secrets
  body: {metadata: {name: bad, ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: a, uid: a, controller: true}, {apiVersion: v1, kind: ConfigMap, name: b, uid: b, controller: true}]}}
- {do: DELETE $CORE/configmaps/owner, body: {propagationPolicy: Foreground}}
- do: POST $APPS/deployments
  body:
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec: {containers: [{name: web, image: "skein/demo:v1"}]}
  only: [metadata.generation]
- {do: "DELETE $APPS/deployments/web?propagationPolicy=Orphan", only: [kind, metadata.generation, metadata.finalizers, metadata.deletionTimestamp]}
- {do: POST $CORE/pods, body: {metadata: {name: p, finalizers: [example.com/one]}, spec: {containers: [{name: c, image: "skein/demo:v1"}]}}, only: [kind]}
- {do: DELETE $CORE/pods/p, only: [metadata.finalizers, metadata.deletionGracePeriodSeconds, metadata.generation]}
- {do: PATCH $CORE/pods/p, type: merge, body: {metadata: {finalizers: null}}, only: [kind]}
- {do: GET $CORE/pods/p}
- {do: POST $CORE/pods, body: {metadata: {name: q}, spec: {containers: [{name: c, image: "skein/demo:v1"}]}}, only: [kind]}
- {do: POST $CORE/pods/q/eviction, body: {apiVersion: policy/v1, kind: Eviction, metadata: {name: q}}, only: [kind, status]}
- {do: POST $CORE/pods/q/eviction, body: {apiVersion: policy/v1, kind: Eviction, metadata: {name: q}}}
- {do: DELETE /api/v1/namespaces/default}
- {do: DELETE /api/v1/namespaces/$NS, only: [status.phase, metadata.deletionTimestamp], settle: true}
- {do: POST $CORE/configmaps, body: {metadata: {name: late}}}
- {do: PATCH $CORE/secrets/owned, type: merge, body: {metadata: {labels: {a: b}}}, only: [metadata.labels]}
