# A CustomResourceDefinition, and all verbs on its objects.
- do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: widgets.custom.test}
    spec:
      group: custom.test
      scope: Namespaced
      names: {plural: widgets, singular: gadget, kind: Widget, listKind: Widgets, shortNames: [wd], categories: [toys]}
      versions:
        - name: v1
          served: true
          storage: true
          subresources:
            status: {}
            scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size, labelSelectorPath: .status.selector}
          selectableFields: [{jsonPath: .spec.color}]
          additionalPrinterColumns:
            - {name: Size, type: integer, jsonPath: .spec.size}
            - {name: First, type: string, priority: 1, jsonPath: '.spec.parts[?(@.name=="a")].note'}
          schema:
            openAPIV3Schema:
              type: object
              properties:
                spec:
                  type: object
                  x-kubernetes-validations: [{rule: self.color == oldSelf.color, message: color is immutable}]
                  properties:
                    size: {type: integer, maximum: 10}
                    color: {type: string, default: red}
                    parts:
                      type: array
                      x-kubernetes-list-type: map
                      x-kubernetes-list-map-keys: [name]
                      items: {type: object, required: [name], properties: {name: {type: string}, note: {type: string}}}
                status: {type: object, properties: {size: {type: integer}, selector: {type: string}}}
  only: [spec, metadata.generation]
  settle: true
- {do: GET /apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.custom.test, only: [status.acceptedNames, status.storedVersions, status.conditions.*.type, status.conditions.*.status]}
- {do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions, body: {metadata: {name: wrong}, spec: {group: custom.test}}}
- {do: GET /apis/custom.test}
- {do: GET /apis/custom.test/v1, only: [groupVersion, resources.0.name, resources.0.singularName, resources.0.namespaced, resources.0.kind, resources.0.shortNames, resources.0.categories]}
- {do: POST /apis/custom.test/v1/namespaces/$NS/widgets, body: &a {apiVersion: custom.test/v1, kind: Widget, metadata: {name: a}, spec: {size: 1, extra: x, parts: [{name: a, note: first}]}, status: {size: 5}}, save: {a: ., rv: metadata.resourceVersion}}
- {do: POST /apis/custom.test/v1/namespaces/$NS/widgets, body: *a}
- {do: "POST /apis/custom.test/v1/namespaces/$NS/widgets?fieldValidation=Strict", body: &b {apiVersion: custom.test/v1, kind: Widget, metadata: {name: b}, spec: {color: blue, extra: x}}}
- {do: "POST /apis/custom.test/v1/namespaces/$NS/widgets?dryRun=All", body: *b}
- {do: "POST /apis/custom.test/v1/namespaces/$NS/widgets?fieldValidation=Ignore", body: *b}
- {do: POST /apis/custom.test/v1/namespaces/$NS/widgets, body: {apiVersion: custom.test/v1, kind: Widget, metadata: {name: c}, spec: {size: 11}}}
- {do: POST /apis/custom.test/v1/namespaces/$NS/widgets, body: {apiVersion: custom.test/v1, kind: Other, metadata: {name: c}}}
- {do: POST /apis/custom.test/v1/namespaces/$NS/widgets, body: {apiVersion: custom.test/v2, kind: Widget, metadata: {name: c}}}
- {do: POST /apis/custom.test/v1/namespaces/$NS/widgets, body: {metadata: {name: c}}}
- {do: GET /apis/custom.test/v1/namespaces/$NS/widgets, only: [kind, apiVersion, items]}
- {do: "GET /apis/custom.test/v1/widgets?fieldSelector=spec.color%3Dblue", only: &names [items.*.metadata.name]}
- {do: "GET /apis/custom.test/v1/widgets?fieldSelector=spec.size%3D1"}
- {do: "GET /apis/custom.test/v1/widgets?labelSelector=none", only: [items]}
- {do: "GET /apis/custom.test/v1/widgets?limit=1", only: *names}
- {do: GET /apis/custom.test/v1/widgets, accept: table, only: [columnDefinitions.*.name, columnDefinitions.*.priority, rows.*.cells]}
- {do: GET /apis/custom.test/v1/widgets, accept: metadata-list, only: [kind, items]}
- {do: PUT /apis/custom.test/v1/namespaces/$NS/widgets/a, from: a}
- {do: PUT /apis/custom.test/v1/namespaces/$NS/widgets/a, body: *a}
- {do: PUT /apis/custom.test/v1/namespaces/$NS/widgets/a, from: a, body: {spec: {color: green}}}
- {do: PUT /apis/custom.test/v1/namespaces/$NS/widgets/a/status, from: a, body: {spec: {size: 9}, status: {size: 1, selector: app=a}}}
- {do: PUT /apis/custom.test/v1/namespaces/$NS/widgets/a, from: a, body: {spec: {size: 2}}}
- {do: PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a, type: merge, body: {spec: {size: 2, extra: x}, status: {size: 7}}}
- {do: PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a, type: json, body: [{op: add, path: /metadata/labels, value: {a: b}}]}
- {do: PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a, type: strategic, body: {spec: {size: 3}}}
- {do: "PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a?fieldManager=one", type: apply, body: &part {apiVersion: custom.test/v1, kind: Widget, metadata: {name: a}, spec: {parts: [{name: b}]}}}
- {do: "PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a?fieldManager=one", type: apply, body: *part}
- {do: "PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a?fieldManager=two", type: apply, body: {apiVersion: custom.test/v1, kind: Widget, metadata: {name: a}, spec: {size: 4}}}
- {do: "PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a/status?fieldManager=two&force=true", type: apply, body: {apiVersion: custom.test/v1, kind: Widget, metadata: {name: a}, status: {size: 2}}}
- {do: "PATCH /apis/custom.test/v1/namespaces/$NS/widgets/c?fieldManager=one", type: apply, body: {apiVersion: custom.test/v1, kind: Widget, metadata: {name: c, finalizers: [custom.test/hold]}, spec: {size: 4}}}
- {do: GET /apis/custom.test/v1/namespaces/$NS/widgets/a/scale, save: {scale: .}}
- {do: PUT /apis/custom.test/v1/namespaces/$NS/widgets/a/scale, from: scale, body: {spec: {replicas: 3}}}
- {do: PATCH /apis/custom.test/v1/namespaces/$NS/widgets/a/scale, type: merge, body: {spec: {replicas: 11}}}
- {do: GET /apis/custom.test/v1/namespaces/$NS/widgets/b/scale}
- {do: PATCH /apis/custom.test/v1/namespaces/$NS/widgets/b/scale, type: merge, body: {spec: {replicas: 0}}}
- {do: DELETE /apis/custom.test/v1/namespaces/$NS/widgets/c, only: [kind, metadata.generation, metadata.finalizers]}
- {do: PATCH /apis/custom.test/v1/namespaces/$NS/widgets/c, type: merge, body: {metadata: {finalizers: null}}, only: [kind]}
- {do: GET /apis/custom.test/v1/namespaces/$NS/widgets/c}
- {do: DELETE /apis/custom.test/v1/namespaces/$NS/widgets/a}
- {do: DELETE /apis/custom.test/v1/namespaces/$NS/widgets, only: *names}
- {do: "GET /apis/custom.test/v1/widgets?watch=true&resourceVersion=$rv&timeoutSeconds=1", only: ["*.type", "*.object.kind", "*.object.metadata.name"]}
