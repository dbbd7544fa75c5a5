{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: shop}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {mode: fast}, binaryData: {raw: AAH/}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password}, stringData: {password: swordfish}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {app: web}, annotations: {example.com/owner: shop}}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxUnavailable: 0, maxSurge: 2}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 5
      volumes:
      - {name: settings, configMap: {name: settings}}
      - {name: scratch, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
      containers:
      - name: web
        image: skein/demo:v1
        env: [{name: MODE, valueFrom: {configMapKeyRef: {name: settings, key: mode}}}, {name: GREETING, value: hello}]
        envFrom: [{secretRef: {name: password}}]
        ports: [{name: http, containerPort: 8080}]
        resources: {requests: {cpu: 100m, memory: 16Mi}, limits: {memory: 64Mi}}
        readinessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2}
        volumeMounts: [{name: settings, mountPath: /settings}, {name: scratch, mountPath: /scratch}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: alone, namespace: shop}
spec:
  selector: {matchLabels: {app: alone}}
  template:
    metadata: {labels: {app: alone}, annotations: {skein.dev/exclusive: "true"}}
    spec: {containers: [{name: c, image: "skein/demo:v1"}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: failing}
spec:
  selector: {matchLabels: {app: failing}}
  template:
    metadata: {labels: {app: failing}}
    spec:
      containers:
      - name: c
        image: skein/demo:v1
        args: [exit, "1"]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{name: http, port: 80, targetPort: http}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  policyTypes: [Ingress]
  ingress: [{from: [{podSelector: {}}, {namespaceSelector: {matchLabels: {team: shop}}}], ports: [{port: http}]}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 4
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 90}}}]
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: uploads, annotations: {skein.dev/sync-interval: 30s}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - name: db
        image: skein/demo:v1
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: keeper}, spec: {containers: [{name: c, image: "skein/demo:v1", volumeMounts: [{name: uploads, mountPath: /uploads}]}], volumes: [{name: uploads, persistentVolumeClaim: {claimName: uploads}}]}}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: kept}, provisioner: skein.dev/local, reclaimPolicy: Retain, volumeBindingMode: WaitForFirstConsumer}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: photos}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: ""
  persistentVolumeReclaimPolicy: Retain
  hostPath: {path: /srv/photos}
  claimRef: {namespace: default, name: photos}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: photos}, spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: photos, resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: important}, value: 1000, description: goes first}
---
{apiVersion: v1, kind: ResourceQuota, metadata: {name: team, namespace: shop}, spec: {hard: {pods: 20, configmaps: 9, requests.example.com/dongle: 2}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: everywhere}
spec:
  selector: {matchLabels: {app: everywhere}}
  template:
    metadata: {labels: {app: everywhere}}
    spec:
      priorityClassName: important
      terminationGracePeriodSeconds: 5
      tolerations: [{operator: Exists}]
      containers: [{name: c, image: "skein/demo:v1"}]
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: set}
spec:
  replicas: 2
  selector: {matchLabels: {app: set}}
  template:
    metadata: {labels: {app: set}}
    spec:
      affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: set}}}}]}}
      containers: [{name: c, image: "skein/demo:v1"}]
---
apiVersion: v1
kind: ReplicationController
metadata: {name: old}
spec:
  selector: {app: old}
  template:
    metadata: {labels: {app: old}}
    spec: {containers: [{name: c, image: "skein/demo:v1"}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec:
  template:
    spec: {restartPolicy: Never, containers: [{name: c, image: "skein/demo:v1", "args": [exit]}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: yearly}
spec:
  schedule: 0 4 29 2 *
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: "skein/demo:v1", "args": [exit]}]}}}}
---
{apiVersion: v1, kind: LimitRange, metadata: {name: small, namespace: shop}, spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 10Gi}}]}}
---
{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: public}, spec: {addresses: [192.0.2.50-59]}}
---
apiVersion: v1
kind: Service
metadata: {name: front, annotations: {skein.dev/names: front_end}}
spec: {type: LoadBalancer, selector: {app: web}, loadBalancerSourceRanges: [203.0.113.0/24], ports: [{port: 8080}]}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: reader}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: reader}, rules: [{apiGroups: [""], resources: [pods], verbs: [get, list, watch]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: reader}, rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reader}
subjects: [{kind: ServiceAccount, name: reader, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader}
subjects: [{kind: ServiceAccount, name: reader, namespace: default}]
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: pages}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}, annotations: {skein.dev/image-files: pages}}
    spec:
      serviceAccountName: reader
      terminationGracePeriodSeconds: 5
      containers: [{name: c, image: "skein/demo:v1", volumeMounts: [{name: pages, mountPath: /srv}]}]
      volumes: [{name: pages, persistentVolumeClaim: {claimName: pages}}]
---
{apiVersion: v1, kind: Service, metadata: {name: legacy}, spec: {ports: [{name: http, port: 80}]}}
---
{apiVersion: v1, kind: Endpoints, metadata: {name: legacy}, subsets: [{addresses: [{ip: 203.0.113.7}], ports: [{name: http, port: 8080}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: older}, spec: {ports: [{port: 80}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: older-1, labels: {kubernetes.io/service-name: older}}
addressType: IPv4
endpoints: [{addresses: [203.0.113.8]}]
ports: [{port: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: thumbnails}
spec:
  selector: {matchLabels: {app: thumbnails}}
  template:
    metadata: {labels: {app: thumbnails}, annotations: {compose.skein.dev/file-owners: "password=1000:1000"}}
    spec:
      terminationGracePeriodSeconds: 5
      containers: [{name: c, image: "skein/demo:v1", volumeMounts: [{name: cache, mountPath: /cache}, {name: password, mountPath: /password}]}]
      volumes:
      - {name: cache, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
      - {name: password, secret: {secretName: password, defaultMode: 256}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: films, annotations: {skein.dev/nfs: allow}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: films, namespace: films}
spec:
  replicas: 0
  selector: {matchLabels: {app: films}}
  template:
    metadata: {labels: {app: films}, annotations: {skein.dev/user.c: "www-data"}}
    spec:
      containers: [{name: c, image: "skein/demo:v1", volumeMounts: [{name: films, mountPath: /films}]}]
      volumes: [{name: films, nfs: {server: 203.0.113.9, path: /films}}]
---
apiVersion: v1
kind: Service
metadata: {name: second-front}
spec: {type: LoadBalancer, selector: {app: alone}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: trainer}
spec:
  replicas: 0
  selector: {matchLabels: {app: trainer}}
  template:
    metadata: {labels: {app: trainer}}
    spec:
      containers: [{name: c, image: "skein/demo:v1", resources: {limits: {nvidia.com/gpu: 1}}, volumeMounts: [{name: models, mountPath: /models}]}]
      volumes: [{name: models, awsElasticBlockStore: {volumeID: vol-0123456789abcdef0}}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: trainer}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: trainer}
  maxReplicas: 3
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 90}}}
  - {type: Pods, pods: {metric: {name: jobs_waiting}, target: {type: AverageValue, averageValue: 10}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      serviceAccountName: reader
      terminationGracePeriodSeconds: 5
      containers: [{name: c, image: "skein/demo:v1", volumeMounts: [{name: token, mountPath: /token}]}]
      volumes: [{name: token, projected: {sources: [{serviceAccountToken: {path: token, audience: shop}}]}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: probed}
spec:
  replicas: 0
  selector: {matchLabels: {app: probed}}
  template:
    metadata: {labels: {app: probed}}
    spec:
      containers: [{name: c, image: "skein/demo:v1", readinessProbe: {tcpSocket: {host: 127.0.0.1, port: 8080}}}]
---
{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: operator}, spec: {holderIdentity: operator-1, leaseDurationSeconds: 15, leaseTransitions: 2}}
---
apiVersion: v1
kind: Namespace
metadata: {name: guarded, labels: {pod-security.kubernetes.io/enforce: restricted}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: restricted, namespace: guarded}
spec:
  selector: {matchLabels: {app: restricted}}
  template:
    metadata: {labels: {app: restricted}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}
      containers: [{name: c, image: "skein/demo:v1", securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}}]
---
apiVersion: v1
kind: Secret
metadata: {name: reader-token, annotations: {kubernetes.io/service-account.name: reader}}
type: kubernetes.io/service-account-token
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: held, finalizers: [example.com/cleanup]}}
---
{apiVersion: v1, kind: Service, metadata: {name: site}, spec: {selector: {app: site}, ports: [{name: http, port: 80, targetPort: 8080}]}}
---
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: public}, spec: {controller: skein.dev/router}}
---
apiVersion: skein.dev/v1
kind: Router
metadata: {name: default}
spec:
  trustedProxies: [203.0.113.0/24]
  hsts: max-age=31536000
  sharedHosts: [{host: shop.internal, namespaces: [shop]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: site
  annotations: {skein.dev/tls: local, nginx.ingress.kubernetes.io/whitelist-source-range: 203.0.113.0/24}
spec:
  ingressClassName: public
  rules:
  - host: shop.internal
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: site, port: {name: http}}}}
      - {path: /admin, pathType: ImplementationSpecific, backend: {service: {name: site, port: {name: http}}}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: edge}, spec: {controllerName: skein.dev/router}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: skein
  addresses: [{type: IPAddress, value: 192.0.2.59}]
  listeners: [{name: http, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: store, namespace: shop}
spec:
  parentRefs: [{name: edge, namespace: default}]
  hostnames: [store.internal]
  rules: [{backendRefs: [{name: site, namespace: default, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: orders}
spec:
  parentRefs: [{name: edge}]
  hostnames: [orders.internal]
  rules: [{matches: [{method: {service: shop.Orders}}], backendRefs: [{name: site, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: from-shop}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}]
  to: [{group: "", kind: Service}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets, shortNames: [wd]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: [{name: Size, type: integer, jsonPath: .spec.size}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: self.size > 0}]
            properties:
              size: {type: integer, default: 1}
              settings: {type: object, x-kubernetes-preserve-unknown-fields: true}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
apiVersion: example.com/v1
kind: Widget
metadata: {name: small, labels: {app: web}, finalizers: [example.com/cleanup]}
spec: {settings: {ratio: 0.5, id: 9007199254740991, parts: [a, {b: true}]}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: regions.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {kind: Region, plural: regions}
  versions:
  - {name: v1beta1, served: true, storage: false, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
{apiVersion: example.com/v1, kind: Region, metadata: {name: north}, spec: {zones: [a, b]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: injector}
webhooks:
- name: inject.example.com
  clientConfig: {service: {namespace: default, name: injector, path: /mutate}}
  rules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [gadgets]}]
  sideEffects: None
  admissionReviewVersions: [v1]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: checker}
webhooks:
- name: check.example.com
  clientConfig: {service: {namespace: default, name: checker}}
  rules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [gadgets]}]
  matchConditions: [{name: named, expression: "request.name != ''"}]
  failurePolicy: Ignore
  sideEffects: None
  admissionReviewVersions: [v1]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: sized}
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [gadgets]}]}
  validations: [{expression: has(object.spec)}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: sized}
spec: {policyName: sized, validationActions: [Warn]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: orders}
spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: c, image: "skein/demo:v1", "args": [exit], volumeMounts: [{name: orders, mountPath: /data}]}]
      volumes: [{name: orders, persistentVolumeClaim: {claimName: orders}}]
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: safe}, provisioner: skein.dev/mirrored, reclaimPolicy: Retain}
---
{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: standard}, handler: runc}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: worker}
template:
  metadata: {labels: {app: worker}}
  spec: {containers: [{name: c, image: "skein/demo:v1"}]}
---
{apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: operator-1}, revision: 1, data: {spec: {size: 1}}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.reports.example.com}
spec:
  group: reports.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: default, name: reports}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: tuned}
spec:
  selector: {matchLabels: {app: tuned}}
  template:
    metadata: {labels: {app: tuned}}
    spec:
      runtimeClassName: standard
      terminationGracePeriodSeconds: 5
      containers: [{name: c, image: "skein/demo:v1", resources: {requests: {cpu: 100m}}}]
---
{apiVersion: v1, kind: Service, metadata: {name: tuned}, spec: {ipFamilyPolicy: PreferDualStack, selector: {app: tuned}, ports: [{port: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: admin
  annotations: {skein.dev/tls: local, nginx.ingress.kubernetes.io/auth-url: "http://site.default.svc.cluster.local/auth"}
spec:
  rules: [{host: admin.example.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: tuned, port: {number: 8080}}}}]}}]
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: automatic, annotations: {skein.dev/automatic: "true"}}
provisioner: skein.dev/mirrored
---
{apiVersion: v1, kind: Namespace, metadata: {name: fenced, annotations: {skein.dev/exclusive: "true"}}}
