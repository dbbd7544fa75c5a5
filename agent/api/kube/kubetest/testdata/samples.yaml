# Each sample is created, read, changed, watched and deleted. See lifeCycle in scenario_test.go.
- name: configmap
  path: $CORE/configmaps
  object: {apiVersion: v1, kind: ConfigMap, metadata: {name: conf, labels: {app: web}}, data: {a: "1"}, binaryData: {b: AAEC}}
  change: {data: {a: "2", c: "3"}}
- name: secret
  path: $CORE/secrets
  object: {apiVersion: v1, kind: Secret, metadata: {name: login}, data: {user: YW5uYQ==}}
  change: {stringData: {password: tea}}
- name: serviceaccount
  path: $CORE/serviceaccounts
  object: {apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}, imagePullSecrets: [{name: registry}]}
  change: {automountServiceAccountToken: false}
  differences:
    - {steps: [6], differs: Tables, at: [columnDefinitions]}
- name: service
  path: $CORE/services
  object: {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
  change: {spec: {sessionAffinity: ClientIP}}
- name: service-nodeport
  path: $CORE/services
  object: {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{name: http, port: 80, targetPort: http}]}}
  change: {spec: {externalTrafficPolicy: Local}}
- name: service-headless
  path: $CORE/services
  object: {apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}}
  change: {spec: {publishNotReadyAddresses: true}}
- name: service-externalname
  path: $CORE/services
  object: {apiVersion: v1, kind: Service, metadata: {name: mail}, spec: {type: ExternalName, externalName: mail.example.com}}
  change: {spec: {externalName: smtp.example.com}}
- name: endpoints
  path: $CORE/endpoints
  object: {apiVersion: v1, kind: Endpoints, metadata: {name: outside}, subsets: [{addresses: [{ip: 192.0.2.10}], ports: [{port: 5432}]}]}
  change: {metadata: {annotations: {leader: db-0}}}
- name: endpointslice
  path: /apis/discovery.k8s.io/v1/namespaces/$NS/endpointslices
  object:
    apiVersion: discovery.k8s.io/v1
    kind: EndpointSlice
    metadata: {name: outside-1, labels: {kubernetes.io/service-name: outside}}
    addressType: IPv4
    ports: [{port: 5432}]
    endpoints: [{addresses: [192.0.2.10]}]
  change: {endpoints: [{addresses: [192.0.2.11], conditions: {ready: true}}]}
  differences:
    - {steps: [8, 10], differs: Generations, at: [metadata.generation]}
    - {steps: [12], differs: Generations, at: ["*.object.metadata.generation"]}
- name: pod
  path: $CORE/pods
  object:
    apiVersion: v1
    kind: Pod
    metadata: {name: web, labels: {app: web}}
    spec:
      automountServiceAccountToken: false
      containers:
        - name: web
          image: skein/demo:v1
          ports: [{containerPort: 8080}]
          resources: {limits: {cpu: 500m, memory: 64Mi}}
          readinessProbe: {httpGet: {port: 8080}}
  change: {metadata: {labels: {tier: front}}}
  differences:
    - {steps: [1, 3, 5, 7, 8, 10], differs: Tolerations, at: [spec.tolerations]}
    - {steps: [12], differs: Deleting Pods, code: 200}
- name: deployment
  path: $APPS/deployments
  object:
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web}
    spec:
      replicas: 2
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec: {containers: [{name: web, image: "skein/demo:v1"}]}
  change: {spec: {replicas: 3}}
- name: deployment-full
  path: $APPS/deployments
  object:
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web, labels: {app: web}, annotations: {note: "ünïcode <b>"}}
    spec:
      strategy: {type: Recreate}
      selector: {matchExpressions: [{key: app, operator: In, values: [web]}]}
      template:
        metadata: {name: web, labels: {app: web}}
        spec:
          serviceAccountName: robot
          securityContext: {fsGroup: 1000, seLinuxOptions: {}}
          tolerations: [{key: dedicated, operator: Exists}]
          affinity:
            podAntiAffinity:
              preferredDuringSchedulingIgnoredDuringExecution:
                - {weight: 1, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}}
          initContainers: [{name: init, image: skein/demo, command: [/demo]}]
          containers:
            - name: web
              image: skein/demo:latest
              ports: [{name: http, containerPort: 8080}, {name: dns, containerPort: 53, protocol: UDP}]
              env:
                - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
                - {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
                - {name: USER, valueFrom: {secretKeyRef: {name: login, key: user}}}
              envFrom: [{configMapRef: {name: conf}}]
              resources: {limits: {cpu: "0.5", memory: 1024Mi}}
              livenessProbe: {httpGet: {port: http}}
              startupProbe: {tcpSocket: {port: 8080}}
              readinessProbe: {grpc: {port: 9090}}
              lifecycle: {preStop: {httpGet: {port: 8080}}}
              securityContext: {runAsNonRoot: true, capabilities: {drop: [ALL]}}
              volumeMounts: [{name: conf, mountPath: /etc/web}]
          volumes:
            - {name: conf, configMap: {name: conf}}
            - {name: login, secret: {secretName: login}}
            - {name: scratch, emptyDir: {}}
            - {name: info, downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}
            - {name: all, projected: {sources: [{serviceAccountToken: {path: token}}, {configMap: {name: conf}}]}}
  change: {spec: {template: {metadata: {annotations: {restarted: "1"}}}}}
- name: statefulset
  path: $APPS/statefulsets
  object:
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: db}
    spec:
      serviceName: db
      selector: {matchLabels: {app: db}}
      template:
        metadata: {labels: {app: db}}
        spec: {containers: [{name: db, image: "skein/demo:v1", volumeMounts: [{name: data, mountPath: /data}]}]}
      volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  change: {spec: {replicas: 2}}
- name: statefulset-strategy
  path: $APPS/statefulsets
  object:
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: db}
    spec:
      serviceName: db
      updateStrategy: {type: RollingUpdate}
      selector: {matchLabels: {app: db}}
      template:
        metadata: {labels: {app: db}}
        spec: {containers: [{name: db, image: "skein/demo:v1"}]}
  change: {spec: {minReadySeconds: 5}}
- name: daemonset
  path: $APPS/daemonsets
  object:
    apiVersion: apps/v1
    kind: DaemonSet
    metadata: {name: agent}
    spec:
      selector: {matchLabels: {app: agent}}
      template:
        metadata: {labels: {app: agent}}
        spec: {containers: [{name: agent, image: "skein/demo:v1"}]}
  change: {spec: {minReadySeconds: 5}}
  differences:
    - {steps: [1, 3, 5, 7, 8, 10], differs: DaemonSets, at: [metadata.annotations, "metadata.managedFields.*.fieldsV1.f:metadata"]}
- name: replicaset
  path: $APPS/replicasets
  object:
    apiVersion: apps/v1
    kind: ReplicaSet
    metadata: {name: web}
    spec:
      selector: {matchLabels: {app: web}}
      template:
        metadata: {labels: {app: web}}
        spec: {containers: [{name: web, image: "skein/demo:v1"}]}
  change: {spec: {replicas: 0}}
- name: replicationcontroller
  path: $CORE/replicationcontrollers
  object:
    apiVersion: v1
    kind: ReplicationController
    metadata: {name: web}
    spec:
      template:
        metadata: {labels: {app: web}}
        spec: {containers: [{name: web, image: "skein/demo:v1"}]}
  change: {spec: {replicas: 2}}
- name: job
  path: /apis/batch/v1/namespaces/$NS/jobs
  object:
    apiVersion: batch/v1
    kind: Job
    metadata: {name: migrate}
    spec: {template: {spec: {restartPolicy: Never, containers: [{name: migrate, image: "skein/demo:v1"}]}}}
  change: {spec: {suspend: true}}
  differences:
    - {steps: [7, 8, 10], differs: Versions, at: [metadata.resourceVersion]}
    - {steps: [12], differs: Versions, code: 200}
- name: cronjob
  path: /apis/batch/v1/namespaces/$NS/cronjobs
  object:
    apiVersion: batch/v1
    kind: CronJob
    metadata: {name: report}
    spec:
      schedule: 0 3 * * *
      jobTemplate: {spec: {template: {spec: {restartPolicy: OnFailure, containers: [{name: report, image: "skein/demo:v1"}]}}}}
  change: {spec: {schedule: 0 4 * * *}}
- name: autoscaler
  path: /apis/autoscaling/v2/namespaces/$NS/horizontalpodautoscalers
  object:
    apiVersion: autoscaling/v2
    kind: HorizontalPodAutoscaler
    metadata: {name: web}
    spec: {maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
  change: {spec: {behavior: {scaleDown: {stabilizationWindowSeconds: 60}}}}
- name: autoscaler-v1
  path: /apis/autoscaling/v1/namespaces/$NS/horizontalpodautoscalers
  object:
    apiVersion: autoscaling/v1
    kind: HorizontalPodAutoscaler
    metadata: {name: web}
    spec: {maxReplicas: 5, targetCPUUtilizationPercentage: 70, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
  change: {spec: {maxReplicas: 6}}
- name: disruptionbudget
  path: /apis/policy/v1/namespaces/$NS/poddisruptionbudgets
  object: {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}}
  change: {spec: {minAvailable: 50%}}
- name: networkpolicy
  path: /apis/networking.k8s.io/v1/namespaces/$NS/networkpolicies
  object:
    apiVersion: networking.k8s.io/v1
    kind: NetworkPolicy
    metadata: {name: db}
    spec: {podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {}}], ports: [{port: 5432}]}]}
  change: {spec: {policyTypes: [Ingress, Egress]}}
- name: ingress
  path: /apis/networking.k8s.io/v1/namespaces/$NS/ingresses
  object:
    apiVersion: networking.k8s.io/v1
    kind: Ingress
    metadata: {name: web}
    spec:
      ingressClassName: other
      rules: [{host: web.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
  change: {spec: {tls: [{hosts: [web.example.com], secretName: web}]}}
- name: ingressclass
  path: /apis/networking.k8s.io/v1/ingressclasses
  object: {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: sample}, spec: {controller: example.com/proxy}}
  change: {metadata: {labels: {a: b}}}
- name: claim
  path: $CORE/persistentvolumeclaims
  object:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  change: {metadata: {labels: {a: b}}}
  differences:
    - {steps: [1, 3, 5], differs: Protection finalizers, at: [metadata.finalizers]}
    - {steps: [7, 8, 10], differs: Protection finalizers, at: [metadata.finalizers, metadata.resourceVersion]}
    - {steps: [12], differs: Protection finalizers, code: 200}
- name: resourcequota
  path: $CORE/resourcequotas
  object: {apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {pods: "10", requests.cpu: "2"}}}
  change: {spec: {hard: {pods: "20"}}}
- name: limitrange
  path: $CORE/limitranges
  object: {apiVersion: v1, kind: LimitRange, metadata: {name: team}, spec: {limits: [{type: Container, max: {memory: 1Gi}}]}}
  change: {metadata: {labels: {a: b}}}
- name: priorityclass
  path: /apis/scheduling.k8s.io/v1/priorityclasses
  object: {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: sample}, value: 1000}
  change: {description: Important work}
- name: role
  path: $RBAC/roles
  object: {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: "app:reader"}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
  change: {rules: [{apiGroups: [""], resources: [pods], verbs: [get, list]}]}
- name: rolebinding
  path: $RBAC/rolebindings
  object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    metadata: {name: reader}
    roleRef: {kind: ClusterRole, name: view}
    subjects: [{kind: ServiceAccount, name: robot}, {kind: User, name: anna}]
  change: {subjects: [{kind: Group, name: team}]}
- name: clusterrole
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  object: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: sample}, rules: [{nonResourceURLs: [/metrics], verbs: [get]}]}
  change: {metadata: {labels: {a: b}}}
- name: clusterrolebinding
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  object:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: {name: sample}
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sample}
    subjects: [{kind: ServiceAccount, name: robot, namespace: $NS}]
  change: {metadata: {labels: {a: b}}}
- name: lease
  path: /apis/coordination.k8s.io/v1/namespaces/$NS/leases
  object:
    apiVersion: coordination.k8s.io/v1
    kind: Lease
    metadata: {name: controller}
    spec: {holderIdentity: a, leaseDurationSeconds: 15, renewTime: "2026-01-01T00:00:00.123456Z"}
  change: {spec: {holderIdentity: b, leaseTransitions: 1}}
- name: event
  path: $CORE/events
  object:
    apiVersion: v1
    kind: Event
    metadata: {name: web.1}
    involvedObject: {apiVersion: v1, kind: Pod, namespace: $NS, name: web}
    reason: Checked
    message: The Pod was checked.
    type: Normal
    count: 1
    source: {component: tester}
  change: {count: 2}
- name: event-v1
  path: /apis/events.k8s.io/v1/namespaces/$NS/events
  object:
    apiVersion: events.k8s.io/v1
    kind: Event
    metadata: {name: web.1}
    regarding: {apiVersion: v1, kind: Pod, namespace: $NS, name: web}
    eventTime: "2026-01-01T00:00:00.123456Z"
    reportingController: example.com/tester
    reportingInstance: tester-1
    action: Check
    reason: Checked
    note: The Pod was checked.
    type: Normal
  change: {series: {count: 2, lastObservedTime: "2026-01-01T00:01:00.000000Z"}}
- name: namespace
  path: /api/v1/namespaces
  object: {apiVersion: v1, kind: Namespace, metadata: {name: sample}}
  change: {metadata: {labels: {team: shop}}}
