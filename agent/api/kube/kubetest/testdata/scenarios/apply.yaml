# Server-side apply and field ownership.
- do: PATCH $APPS/deployments/web?fieldManager=helm
  type: apply
  body: &web
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web, labels: {app: web, old: "yes"}}
    spec:
      replicas: 1
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec: {containers: [{name: web, image: "skein/demo:v1", env: [{name: A, value: "1"}]}]}
- {do: "PATCH $APPS/deployments/web?fieldManager=helm", type: apply, body: *web}
- {do: PATCH $APPS/deployments/web, type: apply, body: *web}
- {do: "PATCH $APPS/deployments/web?fieldManager=other", type: apply, body: &three {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 3}}}
- {do: "PATCH $APPS/deployments/web?fieldManager=other&force=true", type: apply, body: *three}
- {do: "PATCH $APPS/deployments/web?fieldManager=helm", type: apply, body: *web}
- do: PATCH $APPS/deployments/web?fieldManager=injector
  type: apply
  body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {template: {spec: {containers: [{name: web, env: [{name: B, value: "2"}]}]}}}}
- do: PATCH $APPS/deployments/web?fieldManager=helm
  type: apply
  body:
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web, labels: {app: web}}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec: {containers: [{name: web, image: "skein/demo:v2"}]}
- {do: "PATCH $APPS/deployments/web/scale?fieldManager=kubectl", type: merge, body: {spec: {replicas: 4}}}
- {do: GET $APPS/deployments/web, differs: Field ownership, at: [metadata.managedFields.*.time]}
- {do: "PATCH $APPS/deployments/web?fieldManager=other", type: apply, body: *three}
- {do: "PATCH $APPS/deployments/web?fieldManager=other", type: apply, body: {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: web}}}
- {do: "PATCH $APPS/deployments/web?fieldManager=other", type: apply, body: {apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replica: 1}}}
- {do: "PATCH $APPS/deployments/web?force=true", type: merge, body: {}}
- {do: "PATCH $CORE/configmaps/a?fieldManager=one&dryRun=All", type: apply, body: &a {apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {k: v}}}
- {do: "PATCH $CORE/configmaps/a?fieldManager=one", type: apply, body: *a}
- {do: "PATCH $CORE/configmaps/a?fieldManager=two", type: apply, body: *a}
- {do: "PATCH $CORE/configmaps/a?fieldManager=one", type: apply, body: &empty {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}}
- {do: "PATCH $CORE/configmaps/a?fieldManager=two", type: apply, body: *empty}
- {do: "PATCH $CORE/configmaps/b?fieldManager=one", type: apply, body: *a}
- {do: "PATCH $CORE/configmaps/y?fieldManager=one", type: apply, raw: "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: \"y\"\ndata:\n  k: |\n    two\n    lines\n"}
- do: PATCH $CORE/services/dns?fieldManager=one
  type: apply
  body: {apiVersion: v1, kind: Service, metadata: {name: dns}, spec: {ports: [{name: udp, port: 53, protocol: UDP}]}}
- do: PATCH $CORE/services/dns?fieldManager=one
  type: apply
  body: {apiVersion: v1, kind: Service, metadata: {name: dns}, spec: {ports: [{name: udp, port: 53, protocol: UDP}, {name: tcp, port: 53, protocol: TCP}]}}
- {do: "PATCH $CORE/secrets/s?fieldManager=one", type: apply, body: &s {apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {k: v}}}
- {do: "PATCH $CORE/secrets/s?fieldManager=one", type: apply, body: *s}
