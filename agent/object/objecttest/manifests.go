package objecttest

// SecretValue is a canary that must never appear in any output.
const SecretValue = "hunter2-canary-7c1f"

// WholePod is a Pod that uses every documented container lifecycle feature.
const WholePod = `apiVersion: v1
kind: Pod
metadata: {name: whole}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 600
  terminationGracePeriodSeconds: 0
  initContainers:
  - {name: first, image: a, restartPolicy: OnFailure, resources: {requests: {cpu: 2, memory: 32Mi}}}
  - name: side
    image: a
    restartPolicy: Always
    resources: {requests: {cpu: 100m, memory: 64Mi}}
    startupProbe: {exec: {command: [up]}, terminationGracePeriodSeconds: 1}
    lifecycle: {preStop: {sleep: {seconds: 1}}}
  - {name: second, image: a, resources: {requests: {cpu: 500m, memory: 1Gi, ephemeral-storage: 2Gi}}}
  containers:
  - name: app
    image: a
    restartPolicy: Never
    restartPolicyRules:
    - {action: Restart, exitCodes: {operator: In, values: [42, 43]}}
    terminationMessagePath: /var/why
    terminationMessagePolicy: FallbackToLogsOnError
    resources: {requests: {cpu: 200m, memory: 128Mi}}
    lifecycle:
      postStart: {httpGet: {port: 80}}
      preStop: {exec: {command: [bye]}}
      stopSignal: SIGQUIT
`

// SmallService is a minimal Service.
const SmallService = `apiVersion: v1
kind: Service
metadata: {name: web, labels: {app: web}}
spec:
  selector: {app: web}
  ports: [{port: 80}]
`

// Deployment is a Deployment that uses a broad sample of the supported fields.
const Deployment = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {app: web, tier: front}
  annotations:
    team: "blue"
spec:
  replicas: 3
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      terminationGracePeriodSeconds: 5
      nodeSelector:
        disk: ssd
      containers:
      - name: web
        image: skein/demo:v1
        args: [--greet, "hello world"]
        ports:
        - name: http
          containerPort: 8080
        env:
        - name: PORT
          value: "8080"
        - name: NODE
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        resources:
          requests: {cpu: 100m}
          limits: {cpu: 1, memory: 64Mi}
        readinessProbe:
          httpGet: {path: /healthz, port: http}
          periodSeconds: 2
        livenessProbe:
          exec: {command: [cat, /tmp/alive]}
        securityContext:
          runAsNonRoot: true
          capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}
`

// NetworkPolicy is a NetworkPolicy that uses every kind of rule.
const NetworkPolicy = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: guard
spec:
  podSelector:
    matchLabels:
      app: db
    matchExpressions:
    - {key: tier, operator: In, values: [back, middle]}
  policyTypes: [Ingress, Egress]
  ingress:
  - ports:
    - port: 5432
    - port: metrics
    - {port: 9000, endPort: 9010}
    from:
    - podSelector: {matchLabels: {app: web}}
      namespaceSelector: {matchLabels: {team: blue}}
    - podSelector: {}
    - ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16, 10.2.0.0/16]}
  egress:
  - ports:
    - {protocol: UDP, port: 53}
  - to:
    - namespaceSelector: {}
`

// ResourceQuota limits Pods and other objects.
const ResourceQuota = `apiVersion: v1
kind: ResourceQuota
metadata: {name: team}
spec:
  hard: {pods: 10, requests.cpu: 4, limits.memory: 8Gi, services: 5, requests.storage: 100Gi, count/deployments.apps: 5}
`

// Endpoints back a Service without a selector.
const Endpoints = `apiVersion: v1
kind: Endpoints
metadata: {name: db}
subsets:
- addresses: [{ip: 192.0.2.7}, {ip: 192.0.2.8, hostname: second}]
  notReadyAddresses: [{ip: 192.0.2.9}]
  ports: [{name: sql, port: 5432}, {name: admin, port: 8080}]
`

// ProjectPlacement keeps the bind mounts of a project on a node.
const ProjectPlacement = `apiVersion: skein.dev/v1
kind: ProjectPlacement
metadata: {name: project}
spec:
  node: n1
  directory: /srv/shop
  paths: [{path: /srv/shop/pgdata}, {path: /srv/media, readOnly: true}]
`

// ProjectNetwork isolates a project that has moved from Docker.
const ProjectNetwork = `apiVersion: skein.dev/v1
kind: ProjectNetwork
metadata: {name: project}
spec:
  isolated: true
  ipv6: true
  networks: [{name: web, subnet: 172.18.0.0/16, gateway: 172.18.0.1, addresses: {app: 172.18.0.2}}]
  origin: {node: n1, hostGateway: 172.17.0.1, restrictedPorts: [{port: 5432, protocol: TCP}]}
`

// DockerNetwork describes a network that has moved from Docker.
const DockerNetwork = `apiVersion: skein.dev/v1
kind: DockerNetwork
metadata: {name: web-4b5e57f6}
spec: {name: web, node: n1, subnet: 172.18.0.0/16, gateway: 172.18.0.1, hostIP: 127.0.0.1}
`

// AddressPool provides addresses for Services.
const AddressPool = `apiVersion: skein.dev/v1
kind: AddressPool
metadata: {name: public}
spec:
  addresses: [192.0.2.50-59, 192.0.2.64/28]
`

// Ingress has one rule and a user-provided certificate.
const Ingress = `apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  ingressClassName: nginx
  tls: [{hosts: [shop.example.com], secretName: shop-tls}]
  rules:
  - host: shop.example.com
    http:
      paths:
      - {path: /api, pathType: Prefix, backend: {service: {name: api, port: {number: 80}}}}
`

// IngressClass names the built-in router as its controller.
const IngressClass = `apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: public}
spec: {controller: skein.dev/router}
`

// Router trusts a proxy and shares a host.
const Router = `apiVersion: skein.dev/v1
kind: Router
metadata: {name: default}
spec:
  trustedProxies: [192.0.2.0/24]
  sharedHosts: [{host: shop.example.com, namespaces: [api, images]}]
  acme: {email: ops@example.com}
`

// LimitRange sets limits for containers, Pods and claims.
const LimitRange = `apiVersion: v1
kind: LimitRange
metadata: {name: team}
spec:
  limits:
  - type: Container
    min: {memory: 16Mi}
    max: {cpu: 4, memory: 4Gi}
    default: {cpu: 500m, memory: 512Mi}
    defaultRequest: {cpu: 100m, memory: 256Mi}
    maxLimitRequestRatio: {memory: 4}
  - {type: Pod, max: {memory: 8Gi}}
  - {type: PersistentVolumeClaim, min: {storage: 1Gi}, max: {storage: 100Gi}}
`

// PodDisruptionBudget protects the Pods of [Deployment].
const PodDisruptionBudget = `
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec:
  minAvailable: 2
  selector:
    matchLabels: {app: web}
  unhealthyPodEvictionPolicy: AlwaysAllow
`

// HorizontalPodAutoscaler scales [Deployment] and uses a broad sample of the supported fields.
const HorizontalPodAutoscaler = `
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: web
  minReplicas: 2
  maxReplicas: 10
  metrics:
  - type: Resource
    resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}
  - type: ContainerResource
    containerResource: {name: memory, container: web, target: {type: AverageValue, averageValue: 200Mi}}
  - type: Object
    object:
      describedObject: {apiVersion: v1, kind: Service, name: front}
      metric: {name: open_connections}
      target: {type: Value, value: 100}
  behavior:
    scaleUp:
      tolerance: 50m
      policies: [{type: Pods, value: 4, periodSeconds: 15}]
    scaleDown: {stabilizationWindowSeconds: 300, selectPolicy: Min}
`

// PersistentVolumeClaim uses a broad sample of the supported fields.
const PersistentVolumeClaim = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: fast
  volumeMode: Filesystem
  resources: {requests: {storage: 10Gi}}
`

// PersistentVolume is a manually created volume that uses a broad sample of the supported fields.
const PersistentVolume = `
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk, labels: {type: ssd}}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: manual
  volumeMode: Filesystem
  claimRef: {namespace: default, name: data}
  local: {path: /mnt/disk}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions:
        - {key: kubernetes.io/hostname, operator: In, values: [n1]}
`

// ServiceAccount uses a broad sample of the supported fields.
const ServiceAccount = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: state}
automountServiceAccountToken: false
secrets: [{name: token}]
`

// MutatingWebhookConfiguration uses a broad sample of the supported fields.
const MutatingWebhookConfiguration = `
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: injector}
webhooks:
- name: inject.example.test
  clientConfig: {service: {namespace: default, name: injector, path: /mutate}}
  rules: [{operations: [CREATE], apiGroups: [example.test], apiVersions: [v1], resources: [widgets]}]
  objectSelector: {matchLabels: {inject: "true"}}
  reinvocationPolicy: IfNeeded
  sideEffects: None
  admissionReviewVersions: [v1]
`

// ValidatingWebhookConfiguration uses a broad sample of the supported fields.
const ValidatingWebhookConfiguration = `
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: check.example.test
  clientConfig: {url: "https://policy.example.test/validate"}
  rules: [{operations: ["*"], apiGroups: [example.test], apiVersions: ["*"], resources: ["*"], scope: Namespaced}]
  matchConditions: [{name: named, expression: "request.name != ''"}]
  failurePolicy: Ignore
  timeoutSeconds: 5
  sideEffects: NoneOnDryRun
  admissionReviewVersions: [v1, v1beta1]
`

// Lease uses a broad sample of the supported fields.
const Lease = `
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: operator}
spec: {holderIdentity: operator-1, leaseDurationSeconds: 15, renewTime: "2026-01-01T12:00:00.000000Z", leaseTransitions: 2}
`

// Role uses a broad sample of the supported fields.
const Role = `
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "app:reader"}
rules:
- {apiGroups: [""], resources: [pods, configmaps], resourceNames: [web], verbs: [get, list]}
`

// ClusterRole uses a broad sample of the supported fields.
const ClusterRole = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "system:state"}
aggregationRule: {clusterRoleSelectors: [{matchLabels: {state: "true"}}]}
rules:
- {nonResourceURLs: [/metrics], verbs: [get]}
`

// RoleBinding uses a broad sample of the supported fields.
const RoleBinding = `
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reads}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: "app:reader"}
subjects:
- {kind: ServiceAccount, name: state, namespace: default}
- {kind: User, name: anna, apiGroup: rbac.authorization.k8s.io}
`

// ClusterRoleBinding uses a broad sample of the supported fields.
const ClusterRoleBinding = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "system:state"}
roleRef: {kind: ClusterRole, name: "system:state"}
subjects: [{kind: ServiceAccount, name: state, namespace: default}]
`

// RuntimeClass uses all supported fields.
const RuntimeClass = `
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: batch}
handler: runc
overhead: {podFixed: {cpu: 100m, memory: 16Mi}}
scheduling:
  nodeSelector: {pool: batch}
  tolerations: [{key: pool, operator: Equal, value: batch, effect: NoExecute, tolerationSeconds: 60}]
`

// PodTemplate is a template with one container.
const PodTemplate = `
apiVersion: v1
kind: PodTemplate
metadata: {name: worker}
template:
  metadata: {labels: {app: worker}}
  spec: {containers: [{name: worker, image: "worker:1"}]}
`

// ControllerRevision uses all supported fields.
const ControllerRevision = `
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: cache-1}
data: {spec: {size: 3, zones: [a, b]}}
revision: 1
`

// PriorityClass uses a broad sample of the supported fields.
const PriorityClass = `
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: important}
value: 1000
globalDefault: true
description: for what customers see
preemptionPolicy: Never
`

// StorageClass uses a broad sample of the supported fields.
const StorageClass = `
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: fast
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: ebs.csi.aws.com
parameters: {type: gp3}
reclaimPolicy: Retain
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
mountOptions: [noatime]
`

// Job is an Indexed Job that uses a broad sample of the supported fields.
const Job = `apiVersion: batch/v1
kind: Job
metadata: {name: resize, labels: {app: images}}
spec:
  completions: 3
  parallelism: 2
  completionMode: Indexed
  backoffLimitPerIndex: 1
  maxFailedIndexes: 2
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 3600
  podReplacementPolicy: Failed
  podFailurePolicy:
    rules:
    - {action: FailJob, onExitCodes: {containerName: resize, operator: In, values: [42]}}
    - {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}
  successPolicy:
    rules: [{succeededIndexes: "0,2", succeededCount: 1}]
  template:
    metadata: {labels: {app: images}}
    spec:
      restartPolicy: Never
      containers: [{name: resize, image: "images:v1", args: [--all]}]
`

// CronJob uses a broad sample of the supported fields.
const CronJob = `apiVersion: batch/v1
kind: CronJob
metadata: {name: backup, labels: {app: db}}
spec:
  schedule: 30 2 * * mon-fri
  timeZone: Europe/Berlin
  startingDeadlineSeconds: 600
  concurrencyPolicy: Forbid
  suspend: false
  successfulJobsHistoryLimit: 5
  failedJobsHistoryLimit: 2
  jobTemplate:
    metadata: {labels: {app: db}, annotations: {team: data}}
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {app: db}}
        spec:
          restartPolicy: Never
          containers: [{name: backup, image: "db:v1", args: [--full]}]
`

// Service uses a broad sample of the supported fields.
const Service = `apiVersion: v1
kind: Service
metadata:
  name: front
  annotations:
    skein.dev/publish: 8080:http, 8443:443
spec:
  type: NodePort
  clusterIP: 10.96.7.7
  selector:
    app: web
  sessionAffinity: ClientIP
  externalTrafficPolicy: Local
  ports:
  - name: http
    port: 80
    targetPort: http
    nodePort: 30080
    appProtocol: http
  - name: https
    port: 443
    targetPort: 8443
  - name: dns
    port: 53
    protocol: UDP
`

// PlainService omits every optional field.
const PlainService = "{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {selector: {app: db}, ports: [{port: 5432}]}}"
