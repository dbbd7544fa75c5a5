- do: POST $APPS/deployments
  body:
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec: {containers: [{name: web, image: "skein/demo:v1", env: [{name: A, value: "1"}, {name: B, value: "2"}]}]}
  save: {rv: metadata.resourceVersion}
- {do: PATCH $APPS/deployments/web, type: strategic, body: {spec: {template: {spec: {containers: [{name: web, env: [{name: C, value: "3"}]}]}}}}}
- {do: PATCH $APPS/deployments/web, type: strategic, body: {spec: {template: {spec: {containers: [{name: web, env: [{name: A, $patch: delete}]}]}}}}}
- {do: PATCH $APPS/deployments/web, type: strategic, body: {spec: {template: {spec: {containers: [{name: side, image: "skein/demo:v2"}]}}}}}
- {do: PATCH $APPS/deployments/web, type: strategic, body: {spec: {strategy: {$retainKeys: [type], type: Recreate}}}}
- {do: PATCH $APPS/deployments/web, type: merge, body: {spec: {template: {spec: {containers: [{name: only, image: "skein/demo:v2"}]}}}}}
- {do: PATCH $APPS/deployments/web, type: merge, body: {metadata: {labels: {a: b}}}}
- {do: PATCH $APPS/deployments/web, type: merge, body: {metadata: {labels: null}}}
- {do: PATCH $APPS/deployments/web, type: json, body: [{op: test, path: /spec/replicas, value: 1}, {op: replace, path: /spec/replicas, value: 4}]}
- {do: PATCH $APPS/deployments/web, type: json, body: [{op: test, path: /spec/replicas, value: 1}], only: [code]}
- {do: PATCH $APPS/deployments/web, type: json, body: [{op: remove, path: /spec/nothing}]}
- {do: PATCH $APPS/deployments/web, type: json, raw: "{"}
- {do: PATCH $APPS/deployments/web, type: merge, raw: "[1"}
- {do: PATCH $APPS/deployments/web, type: text/plain, raw: "{}"}
- {do: PATCH $APPS/deployments/web, type: merge, body: {metadata: {resourceVersion: $rv}, spec: {replicas: 5}}}
- {do: PATCH $APPS/deployments/web, type: merge, body: {metadata: {name: other}}}
- {do: PATCH $APPS/deployments/web, type: merge, body: {spec: {replicas: -1}}}
- {do: PATCH $APPS/deployments/web, type: merge, body: {spec: {replicas: many}}}
- {do: PATCH $APPS/deployments/web, type: merge, body: {spec: {selector: {matchLabels: {app: other}}, template: {metadata: {labels: {app: other}}}}}}
- {do: "PATCH $APPS/deployments/web?dryRun=All", type: merge, body: {spec: {replicas: 9}}}
- {do: PATCH $APPS/deployments/missing, type: merge, body: {}}
- {do: PATCH $APPS/deployments/web, type: json, body: [{op: replace, path: /metadata/managedFields, value: [{}]}]}
- {do: GET $APPS/deployments/web}
