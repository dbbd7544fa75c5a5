# A cluster-scoped custom kind whose versions have different schemas.
- do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: dials.versions.test}
    spec:
      group: versions.test
      scope: Cluster
      names: {plural: dials, kind: Dial}
      versions:
        - {name: v1alpha1, served: false, storage: false, schema: {openAPIV3Schema: {type: object}}}
        - {name: v1beta1, served: true, storage: false, schema: {openAPIV3Schema: {type: object, properties: {both: {type: string}, old: {type: string}}}}}
        - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {both: {type: string}, new: {type: string}}}}}
  only: [spec]
  settle: true
- {do: GET /apis/versions.test}
- {do: POST /apis/versions.test/v1beta1/dials, body: {apiVersion: versions.test/v1beta1, kind: Dial, metadata: {name: a}, both: one, old: lost}}
- {do: GET /apis/versions.test/v1/dials/a}
- {do: "PATCH /apis/versions.test/v1/dials/a?fieldManager=m", type: apply, body: &two {apiVersion: versions.test/v1, kind: Dial, metadata: {name: a}, both: two}}
- {do: "PATCH /apis/versions.test/v1/dials/a?fieldManager=m&force=true", type: apply, body: *two}
- {do: PATCH /apis/versions.test/v1/dials/a, type: merge, body: {new: hidden}, only: [new]}
# kube-apiserver drops managedFields when a field is missing from a version that has a manager.
- {do: GET /apis/versions.test/v1beta1/dials, only: [kind, apiVersion, items.*.apiVersion, items.*.both, items.*.old, items.*.new]}
- {do: GET /apis/versions.test/v1/dials, accept: table, only: [columnDefinitions.*.name]}
- {do: PUT /apis/versions.test/v1/dials/b, body: {apiVersion: versions.test/v1, kind: Dial, metadata: {name: b}}}
- {do: GET /apis/versions.test/v1/dials/a/status}
- {do: DELETE /apis/versions.test/v1beta1/dials/a}
