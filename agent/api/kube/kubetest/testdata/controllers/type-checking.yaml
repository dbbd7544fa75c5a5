# The status of an admission policy lists its type errors.
- do: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: ovens.typed.example.com}
    spec:
      group: typed.example.com
      scope: Namespaced
      names: {plural: ovens, kind: Oven}
      versions:
      - name: v1
        served: true
        storage: true
        schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {degrees: {type: integer}}}}}}
  only: [kind]
- do: POST /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies
  body:
    metadata: {name: typed}
    spec:
      paramKind: {apiVersion: v1, kind: ConfigMap}
      matchConstraints:
        resourceRules:
        - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets, deployments, deployments/scale], operations: [CREATE]}
        - {apiGroups: ["*"], apiVersions: [v1], resources: [secrets], operations: [CREATE]}
      variables: [{name: count, expression: object.spec.replicas}]
      validations:
      - expression: variables.count < int(params.data.most) && request.name != namespaceObject.metadata.name
      - expression: object.spec.template.spec.containers.all(c, c.readinessProbe.httpGet.port in [80])
  only: [kind]
- &status {do: GET /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/typed, await: true, only: [status]}
- do: PATCH /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/typed
  type: merge
  body:
    spec:
      validations:
      - {expression: variables.count == 'three', messageExpression: "'has ' + oldObject.spec.replicas"}
      - expression: object.metadata.labels.tier != ''
      - expression: object.spec.serviceName != ''
      - expression: params.date.most != ''
  only: [kind]
- *status
- do: PATCH /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/typed
  type: merge
  body:
    spec:
      paramKind: null
      variables: null
      matchConstraints:
        resourceRules:
        - {apiGroups: [typed.example.com], apiVersions: [v1], resources: [ovens, missing], operations: [CREATE]}
        - {apiGroups: [apiextensions.k8s.io], apiVersions: [v1], resources: [customresourcedefinitions], operations: [CREATE]}
      validations:
      - expression: object.metadata.labels.tier != ''
      - expression: object.spec.degrees < 300
      - expression: object.spec.degrees == 'hot'
  only: [kind]
- *status
