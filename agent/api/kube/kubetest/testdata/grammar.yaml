# The grammar from which TestReadBack generates valid objects. README.md describes the syntax.

# Fields that no generated object has, although skein does not reject them. The patterns match
# "Kind.path", without list indexes.
excluded:
- reason: the server sets it
  paths:
  - '^\w+\.status\b'
  - '^\w+\.metadata\.(uid|resourceVersion|generation|creationTimestamp|deletionTimestamp|deletionGracePeriodSeconds|managedFields|selfLink)\b'
  - '^Pod\.spec\.(priority|preemptionPolicy|overhead)$'
  - '^Node\.spec\.(podCIDRs?|providerID)$'
  - '^Namespace\.spec\.finalizers$'
  - 'volumeClaimTemplates\.status\.'
- reason: the name cannot be generated
  remove: true
  paths: ['^(Node|CustomResourceDefinition|APIService)\.metadata\.generateName$']
- reason: validation rejects it, because a DaemonSet selects its nodes with nodeSelector
  remove: true
  paths: ['^DaemonSet\.spec\.template\.spec\.nodeName$']
- reason: the kind has no namespace
  clusterScoped: true
  paths: ['^\w+\.metadata\.namespace$']
- reason: a PodTemplate is stored whole, but the grammar has only the fields that a Pod accepts
  paths: ['^PodTemplate\.template\.']
- reason: it is write-only
  paths: ['^Secret\.stringData$']
- reason: only a subresource can set it
  paths: ['\.ephemeralContainers\.']
- reason: Kubernetes rejects or discards it here
  paths:
  - '^(Deployment|StatefulSet|DaemonSet|ReplicaSet|ReplicationController)\..*\.activeDeadlineSeconds$'
  - '^CronJob\.spec\.jobTemplate\.spec\.selector\.'
  - 'readinessProbe\.terminationGracePeriodSeconds$'
  - 'volumeClaimTemplate\.metadata\.creationTimestamp$'
  - '^ServiceAccount\.secrets\.'
  - '^CustomResourceDefinition\.spec\.preserveUnknownFields$'
  - '^Role\.rules\.nonResourceURLs$'
  - '^EndpointSlice\.endpoints\.deprecatedTopology$'

# Fields that the recorded kube-apiserver lacks, or has behind a feature gate. They are only written
# to skein.
newer:
- 'lifecycle\.stopSignal$'
- '\.restartPolicyRules$'
- '\.containers\.restartPolicy$'
- 'httpGet\.protocol$'
- 'grpc\.mode$'
- '^StatefulSet\.spec\.updateStrategy\.rollingUpdate\.maxUnavailable$'
- '^HorizontalPodAutoscaler\..*\.tolerance$'
- '^Lease\.spec\.(strategy|preferredHolder)$'

# Values that only one of the servers adds, by their heading in the manual's list of differences.
differences:
  DaemonSets: ['^DaemonSet\.metadata\.annotations\.deprecated\.daemonset\.']
  Protection finalizers: ['^PersistentVolume(Claim)?\.metadata\.finalizers$']
  Nodes: ['^Node\.status\.nodeInfo\.kubeletVersion$']
  Generations: ['^APIService\.metadata\.generation$']
  Defaults:
  - '\.(azureDisk|rbd|scaleIO)\.'
  - '^Service\.spec\.healthCheckNodePort$'
  - '^PersistentVolume\.spec\.claimRef\.namespace$'
  New objects:
  - '^Pod\.spec\.(priority|preemptionPolicy)$'
  - '^Pod\.status\.conditions\.'
  - '^APIService\.status\b'
  - '^CustomResourceDefinition\.status\.(acceptedNames|conditions)\.'
  - '^PersistentVolume\.status\.(phase|lastPhaseTransitionTime)$'

parts:
- &port "<int 1024 29999>"
- &seconds "<int 1 600>"
- &count "<int 1 9>"
- &mode "<int 256 511>"
- &id "<int 1 60000>"
- &time "2019-0<int 1 9>-1<int 0 9>T10:00:00Z"
- &strings ["<name>", "<name> <name>"]
- &map {example.test/a: "<name>", "b?": "<name>"}
- &ref {name: "<name>"}
- &optionalRef {name: "<name>", "optional?": "<bool>"}
- &secretRef {name: "<name>", namespace: "<name>"}
- &uid "0000000<int 0 9>-0000-4000-8000-00000000000<int 0 9>"
- &owners [{apiVersion: example.test/v1, kind: Owner, name: "<name>", uid: *uid, "controller?": "<bool>", "blockOwnerDeletion?": "<bool>"}]
- &objectRef
  {"apiVersion?": v1, "kind?": Pod, "namespace?": $NS, name: "<name>", "uid?": *uid, "resourceVersion?": "7<int 1 9>", "fieldPath?": spec}
- &expressions [{key: "a<name>", operator: "<In|NotIn>", values: ["<name>"]}, {key: "b<name>", operator: "<Exists|DoesNotExist>"}]
- &selector {"matchLabels?": *map, "matchExpressions?": *expressions}
- &ownSelector {matchLabels: {app: a}, "matchExpressions?": [{key: app, operator: In, values: [a, "<name>"]}]}
- &systemMeta
  generateName?: "<name>-"
  namespace?: "<name>"
  selfLink?: "/<name>"
  uid?: *uid
  resourceVersion?: "7<int 1 9>"
  generation?: *count
  creationTimestamp?: *time
  deletionTimestamp?: *time
  deletionGracePeriodSeconds?: *seconds
  ownerReferences?: *owners
  managedFields?:
  - {manager: "<name>", operation: Update, apiVersion: v1, time: *time, fieldsType: FieldsV1, fieldsV1: {"f:spec": {}}, subresource: status}
- &claimSpec
  accessModes: ["<ReadWriteOnce|ReadWriteOncePod|ReadWriteMany|ReadOnlyMany>"]
  selector?: *selector
  resources: {requests: {storage: "<int 1 9>Gi"}, "limits?": {storage: "<int 10 99>Gi"}}
  volumeName?: "<name>"
  storageClassName?: "<name>"
  volumeMode?: Filesystem
  volumeAttributesClassName?: "<name>"
- &items [{key: "<name>", path: "<name>", "mode?": *mode}]
- &fieldRef {"apiVersion?": v1, fieldPath: "<metadata.name|metadata.namespace|metadata.uid>"}
- &resourceRef {containerName: main, resource: "<limits.memory|requests.memory>", "divisor?": "<1Ki|1Mi>"}
- &downwardItems [{path: "a<name>", "mode?": *mode, fieldRef: *fieldRef}, {path: "b<name>", resourceFieldRef: *resourceRef}]
- &httpGet
  path?: "/<name>"
  port: {$one: [*port, web]}
  host?: "<name>.test"
  scheme?: "<HTTP|HTTPS>"
  httpHeaders?: [{name: "X-<name>", value: "<name>"}]
  protocol?: HTTP1
- &probe
  $one:
  - exec: {command: *strings}
  - httpGet: *httpGet
  - tcpSocket: {port: *port, "host?": "<name>.test"}
  - grpc: {port: *port, "service?": "<name>", "mode?": Plaintext}
  initialDelaySeconds?: *seconds
  timeoutSeconds?: *seconds
  periodSeconds?: *seconds
  successThreshold?: 1
  failureThreshold?: *count
- &killingProbe {<<: *probe, "terminationGracePeriodSeconds?": *seconds}
- &hook {$one: [{exec: {command: *strings}}, {httpGet: *httpGet}, {sleep: {seconds: 1}}]}
- &seccomp {$one: [{type: "<RuntimeDefault|Unconfined>"}, {type: Localhost, localhostProfile: "<name>.json"}]}
- &apparmor {$one: [{type: "<RuntimeDefault|Unconfined>"}, {type: Localhost, localhostProfile: "<name>"}]}
- &seLinux {"user?": system_u, "role?": system_r, type: "<spc_t|container_t>", "level?": "s0:c<int 1 99>"}
- &windows
  securityContext:
    windowsOptions: {"gmsaCredentialSpecName?": "<name>", "gmsaCredentialSpec?": "<name>", runAsUserName: "<name>", "hostProcess?": false}
- &container
  image: "registry.test/<name><|:latest|:1.2>"
  imagePullPolicy?: "<Always|IfNotPresent|Never>"
  command?: *strings
  args?: *strings
  workingDir?: "/<name>"
  envFrom?: [{"prefix?": "P_", configMapRef: *optionalRef}, {secretRef: *optionalRef}]
  env?:
  - {name: A, "value?": "<name>"}
  - {name: B, valueFrom: {fieldRef: *fieldRef}}
  - {name: C, valueFrom: {resourceFieldRef: *resourceRef}}
  - {name: D, valueFrom: {configMapKeyRef: {<<: *optionalRef, key: "<name>"}}}
  - {name: E, valueFrom: {secretKeyRef: {<<: *optionalRef, key: "<name>"}}}
  resources?:
    requests?: {"cpu?": "<int 1 99>m", memory: "<int 10 99>Mi", "ephemeral-storage?": "<int 10 99>Mi"}
    limits?: {"cpu?": "<int 100 999>m", memory: "<int 100 999>Mi", "ephemeral-storage?": "<int 100 999>Mi"}
  resizePolicy?: [{resourceName: "<cpu|memory>", restartPolicy: NotRequired}]
  volumeMounts?:
  - {name: data, mountPath: "/a<name>", readOnly: true, "recursiveReadOnly?": "<Disabled|IfPossible|Enabled>", "subPath?": "<name>"}
  - {name: data, mountPath: "<|/>b<name>", "mountPropagation?": "<None|HostToContainer>", "subPathExpr?": "<name>"}
  livenessProbe?: *killingProbe
  readinessProbe?: *probe
  startupProbe?: *killingProbe
  lifecycle?: {"postStart?": *hook, "preStop?": *hook, "stopSignal?": SIGQUIT}
  terminationMessagePath?: "/tmp/<name>"
  terminationMessagePolicy?: "<File|FallbackToLogsOnError>"
  stdin?: "<bool>"
  stdinOnce?: "<bool>"
  tty?: "<bool>"
  securityContext?:
    $one: [{"privileged?": "<bool>", "allowPrivilegeEscalation?": true}, {allowPrivilegeEscalation: false}]
    capabilities?: {"add?": ["<SYS_ADMIN|NET_ADMIN|CAP_NET_RAW|chown>"], "drop?": ["<ALL|all|MKNOD>"]}
    seLinuxOptions?: *seLinux
    runAsUser?: *id
    runAsGroup?: *id
    runAsNonRoot?: "<bool>"
    readOnlyRootFilesystem?: "<bool>"
    procMount?: Default
    seccompProfile?: *seccomp
    appArmorProfile?: *apparmor
- &restartRules [{action: Restart, exitCodes: {operator: "<In|NotIn>", values: [*count]}}]
- &nodeTerm
  matchExpressions: *expressions
  matchFields?: [{key: metadata.name, operator: "<In|NotIn>", values: ["<name>"]}]
- &podTerm
  labelSelector: {<<: *selector, matchLabels: *map}
  namespaces?: ["<name>"]
  namespaceSelector?: *selector
  topologyKey: kubernetes.io/hostname
  matchLabelKeys?: ["c<name>"]
  mismatchLabelKeys?: ["d<name>"]
- &podAffinity
  requiredDuringSchedulingIgnoredDuringExecution?: [*podTerm]
  preferredDuringSchedulingIgnoredDuringExecution?: [{weight: *count, podAffinityTerm: *podTerm}]
- &disk {"fsType?": "<ext4|xfs>", "readOnly?": "<bool>"}
# Volume sources that Pods and PersistentVolumes have in common.
- &gce {<<: *disk, pdName: "<name>", "partition?": *count}
- &aws {<<: *disk, volumeID: "<name>", "partition?": *count}
- &gluster {endpoints: "<name>", path: "<name>", "readOnly?": "<bool>"}
- &rbd {<<: *disk, monitors: ["192.0.2.9:6789"], image: "<name>", "pool?": "<name>", "user?": "<name>", "keyring?": "/<name>"}
- &flex {<<: *disk, driver: "example.test/<name>", "options?": {a: "<name>"}}
- &cinder {<<: *disk, volumeID: "<name>"}
- &ceph {monitors: ["192.0.2.9:6789"], "path?": "/<name>", "user?": "<name>", "secretFile?": "/<name>", "readOnly?": "<bool>"}
- &flocker {$one: [{datasetName: "<name>"}, {datasetUUID: *uid}]}
- &azureFile {secretName: "<name>", shareName: "<name>", "readOnly?": "<bool>"}
- &vsphere {volumePath: "<name>", "fsType?": ext4, "storagePolicyName?": "<name>", "storagePolicyID?": "<name>"}
- &quobyte {registry: "q.test:7861", volume: "<name>", "readOnly?": "<bool>", "user?": "<name>", "group?": "<name>", "tenant?": "<name>"}
- &azureDisk {<<: *disk, diskName: "<name>", diskURI: "https://a.test/<name>.vhd", "cachingMode?": "<None|ReadOnly>", "kind?": Dedicated}
- &photon {pdID: "<name>", "fsType?": ext4}
- &portworx {<<: *disk, volumeID: "<name>"}
- &scaleIO
  <<: *disk
  gateway: https://s.test
  system: "<name>"
  volumeName: "<name>"
  sslEnabled?: "<bool>"
  protectionDomain?: "<name>"
  storagePool?: "<name>"
  storageMode?: ThickProvisioned
- &storageOS {<<: *disk, volumeName: "<name>", "volumeNamespace?": "<name>"}
- &nfs {server: "<name>.test", path: "/<name>", "readOnly?": "<bool>"}
- &pod
  containers:
  - <<: *container
    name: main
    ports: [{name: web, containerPort: *port, "protocol?": TCP}]
    $one: [{}, {restartPolicy: Never, restartPolicyRules: *restartRules}]
  initContainers:
  - <<: *container
    name: sidecar
    ports: [{name: web, containerPort: 81, "protocol?": TCP}, {containerPort: 82, hostPort: 82, "hostIP?": 127.0.0.1, "protocol?": UDP}]
    restartPolicy: Always
    restartPolicyRules?: *restartRules
  volumes:
  - {name: data, "emptyDir?": {"medium?": Memory, "sizeLimit?": "<int 1 99>Mi"}}
  - $some:
    - {name: host, hostPath: {path: "/srv/<name>", "type?": "<Directory|DirectoryOrCreate|File|Socket>"}}
    - {name: secret, secret: {secretName: "<name>", "items?": *items, "defaultMode?": *mode, "optional?": "<bool>"}}
    - {name: config, configMap: {<<: *optionalRef, "items?": *items, "defaultMode?": *mode}}
    - {name: nfs, nfs: *nfs}
    - {name: claim, persistentVolumeClaim: {claimName: "<name>", "readOnly?": "<bool>"}}
    - {name: downward, downwardAPI: {"items?": *downwardItems, "defaultMode?": *mode}}
    - {name: scratch, ephemeral: {volumeClaimTemplate: {"metadata?": {labels: *map, "annotations?": *map}, spec: *claimSpec}}}
    - name: projected
      projected:
        defaultMode?: *mode
        sources:
        - secret: {<<: *optionalRef, "items?": *items}
        - configMap: {<<: *optionalRef, "items?": *items}
        - downwardAPI: {items: *downwardItems}
        - serviceAccountToken: {path: token, "audience?": "<name>", "expirationSeconds?": "<int 600 9000>"}
  $onePlacement:
  - nodeName?: n1
  - schedulingGates?: [{name: "example.test/<name>"}]
    volumes:
    - $some:
      - {name: gce, gcePersistentDisk: *gce}
      - {name: aws, awsElasticBlockStore: *aws}
      - {name: git, gitRepo: {repository: "https://git.test/<name>", "revision?": "<name>", "directory?": "<name>"}}
      - {name: gluster, glusterfs: *gluster}
      - {name: rbd, rbd: {<<: *rbd, "secretRef?": *ref}}
      - {name: flex, flexVolume: {<<: *flex, "secretRef?": *ref}}
      - {name: cinder, cinder: {<<: *cinder, "secretRef?": *ref}}
      - {name: ceph, cephfs: {<<: *ceph, "secretRef?": *ref}}
      - {name: flocker, flocker: *flocker}
      - {name: azure-file, azureFile: *azureFile}
      - {name: vsphere, vsphereVolume: *vsphere}
      - {name: quobyte, quobyte: *quobyte}
      - {name: azure-disk, azureDisk: *azureDisk}
      - {name: photon, photonPersistentDisk: *photon}
      - {name: portworx, portworxVolume: *portworx}
      - {name: scaleio, scaleIO: {<<: *scaleIO, secretRef: *ref}}
      - {name: storageos, storageos: {<<: *storageOS, "secretRef?": *ref}}
      - {name: csi, csi: {<<: *disk, driver: csi.example.test, "volumeAttributes?": *map, "nodePublishSecretRef?": *ref}}
  $oneNamespaces:
  - {hostNetwork: true, "hostPID?": true, "hostIPC?": true}
  - {"shareProcessNamespace?": "<bool>", securityContext: {"sysctls?": [{name: net.ipv4.tcp_syncookies, value: "0"}]}}
  - hostUsers: "<bool>"
    containers: [{name: main, ports: [{containerPort: *port, hostPort: *port, "hostIP?": 127.0.0.1}]}]
  $oneSystem:
  - os?: {name: linux}
  - {<<: *windows, containers: [{<<: *windows, name: main}], initContainers: [{<<: *windows, name: sidecar}]}
  $oneAccount: [{"serviceAccountName?": app}, {serviceAccount: app}]
  automountServiceAccountToken?: "<bool>"
  terminationGracePeriodSeconds?: *seconds
  dnsPolicy?: "<ClusterFirst|ClusterFirstWithHostNet|Default>"
  dnsConfig?: {"nameservers?": ["192.0.2.<int 1 99>"], "searches?": ["<name>.test"], "options?": [{name: ndots, "value?": "2"}]}
  nodeSelector?: *map
  securityContext?:
    seLinuxOptions?: *seLinux
    seLinuxChangePolicy?: Recursive
    runAsUser?: *id
    runAsGroup?: *id
    runAsNonRoot?: "<bool>"
    supplementalGroups?: [*id]
    supplementalGroupsPolicy?: Merge
    fsGroup?: *id
    fsGroupChangePolicy?: "<Always|OnRootMismatch>"
    seccompProfile?: *seccomp
    appArmorProfile?: *apparmor
  imagePullSecrets?: [*ref]
  hostname?: "<name>"
  subdomain?: peers
  setHostnameAsFQDN?: false
  affinity?:
    nodeAffinity?:
      requiredDuringSchedulingIgnoredDuringExecution?: {nodeSelectorTerms: [*nodeTerm]}
      preferredDuringSchedulingIgnoredDuringExecution?: [{weight: *count, preference: *nodeTerm}]
    podAffinity?: *podAffinity
    podAntiAffinity?: *podAffinity
  schedulerName?: default-scheduler
  tolerations?: [{key: "<name>", "operator?": Equal, "value?": "<name>", effect: NoExecute, "tolerationSeconds?": *seconds}]
  hostAliases?: [{ip: "192.0.2.<int 1 99>", hostnames: ["<name>.test"]}]
  priorityClassName?: system-cluster-critical
  readinessGates?: [{conditionType: "example.test/<name>"}]
  enableServiceLinks?: "<bool>"
  topologySpreadConstraints?:
  - maxSkew: *count
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: DoNotSchedule
    labelSelector: {<<: *selector, matchLabels: *map}
    minDomains?: *count
    nodeAffinityPolicy?: "<Honor|Ignore>"
    nodeTaintsPolicy?: "<Honor|Ignore>"
    matchLabelKeys?: ["c<name>"]
- &templateMeta {<<: *systemMeta, "name?": "<name>", labels: {app: a, "tier?": "<name>"}, "annotations?": *map}
- &templateSpec
  <<: *pod
  priority?: *id
  preemptionPolicy?: "<Never|PreemptLowerPriority>"
  runtimeClassName?: "<name>"
  overhead?: {cpu: "<int 1 99>m"}
- &template {metadata: *templateMeta, spec: {<<: *templateSpec, "restartPolicy?": Always}}
- &jobTemplate {metadata: *templateMeta, spec: {<<: *templateSpec, restartPolicy: Never, "activeDeadlineSeconds?": *seconds}}
- &replicas {"replicas?": "<int 0 3>", "minReadySeconds?": *count, selector: *ownSelector, template: *template}
- &job
  template: *jobTemplate
  parallelism?: *count
  activeDeadlineSeconds?: *seconds
  backoffLimit?: *count
  ttlSecondsAfterFinished?: *seconds
  suspend?: "<bool>"
  managedBy?: kubernetes.io/job-controller
  $oneMode:
  - {"completions?": *count, "completionMode?": NonIndexed, "podReplacementPolicy?": "<Failed|TerminatingOrFailed>"}
  - completionMode: Indexed
    completions: "<int 10 20>"
    backoffLimitPerIndex: *count
    maxFailedIndexes?: *count
    successPolicy?: {rules: [{succeededIndexes: 0-3, "succeededCount?": 2}]}
    podFailurePolicy?:
      rules:
      - {action: "<FailJob|FailIndex>", onExitCodes: {"containerName?": main, operator: "<In|NotIn>", values: [*count]}}
      - {action: "<Ignore|Count>", onPodConditions: [{type: DisruptionTarget, status: "<True|False>"}]}
- &backend {service: {name: "<name>", port: {$one: [{name: web}, {number: *port}]}}}
- &policyPorts [{"protocol?": "<TCP|UDP>", port: *port, "endPort?": 30000}, {port: web}]
- &peers [{podSelector: *selector, "namespaceSelector?": *selector}, {ipBlock: {cidr: 192.0.2.0/24, "except?": [192.0.2.8/30]}}]
- &address {ip: "198.51.100.<int 1 99>", "hostname?": "<name>", "nodeName?": "<name>", "targetRef?": *objectRef}
- &rule {apiGroups: ["<|apps>"], resources: ["<pods|deployments>"], verbs: [get, "<list|watch>"], "resourceNames?": ["<name>"]}
- &subjects
  - {kind: ServiceAccount, name: "<name>", namespace: "<name>"}
  - {kind: "<User|Group>", name: "<name>", "apiGroup?": rbac.authorization.k8s.io}
- &operations {operations: ["<CREATE|UPDATE>"], apiGroups: [example.test], apiVersions: [v1], resources: ["<name>"], "scope?": "<Cluster|Namespaced>"}
- &conditions [{name: "<name>", expression: "true"}]
- &clientConfig
  $one: [{url: "https://127.0.0.1:1/<name>"}, {service: {namespace: $NS, name: "<name>", "path?": "/<name>", "port?": *port}}]
  caBundle?: YQ==
- &webhook
  name: "<name>.example.test"
  clientConfig: *clientConfig
  rules?: [*operations]
  failurePolicy?: "<Ignore|Fail>"
  matchPolicy?: "<Exact|Equivalent>"
  namespaceSelector?: *selector
  objectSelector?: *selector
  sideEffects: "<None|NoneOnDryRun>"
  timeoutSeconds?: *count
  admissionReviewVersions: [v1]
  matchConditions?: *conditions
- &match
  namespaceSelector?: *selector
  objectSelector?: *selector
  resourceRules: [{<<: *operations, "resourceNames?": ["<name>"]}]
  excludeResourceRules?: [{<<: *operations, "resourceNames?": ["<name>"]}]
  matchPolicy?: "<Exact|Equivalent>"
- &metricTarget
  $one: [{type: Utilization, averageUtilization: "<int 1 99>"}, {type: AverageValue, averageValue: "<int 1 99>m"}]
- &customTarget {$one: [{type: Value, value: "<int 1 99>m"}, {type: AverageValue, averageValue: "<int 1 99>m"}]}
- &customMetric {name: "<name>", "selector?": *selector}
- &scaling
  stabilizationWindowSeconds?: *seconds
  selectPolicy?: "<Max|Min|Disabled>"
  policies?: [{type: "<Pods|Percent>", value: *count, periodSeconds: *seconds}]
  tolerance?: "<int 1 99>m"
- &servicePort {name: web, port: *port, "protocol?": "<TCP|UDP>", "targetPort?": {$one: [*port, web]}, "appProtocol?": http}
- &routed
  ports: [*servicePort]
  selector?: *map
  ipFamilies?: [IPv4]
  ipFamilyPolicy?: "<SingleStack|PreferDualStack>"
  internalTrafficPolicy?: "<Cluster|Local>"
  trafficDistribution?: "<PreferClose|PreferSameZone|PreferSameNode>"
  publishNotReadyAddresses?: "<bool>"
  $oneAffinity:
  - sessionAffinity?: None
  - {sessionAffinity: ClientIP, "sessionAffinityConfig?": {clientIP: {timeoutSeconds: *seconds}}}

metadata:
  generateName?: "<name>-"
  labels?: *map
  annotations?: *map
  finalizers?: ["example.test/<name>"]
  ownerReferences?: *owners

kinds:
  Pod:
    spec:
      <<: *pod
      restartPolicy?: "<Always|OnFailure|Never>"
      activeDeadlineSeconds?: *seconds
      runtimeClassName?: runc
      # Otherwise Kubernetes' admission adds a volume and tolerations.
      automountServiceAccountToken?: false
      $onePlain: [{tolerations: [{operator: Exists}]}]
  PodTemplate:
    template: *jobTemplate
  Deployment:
    spec:
      <<: *replicas
      revisionHistoryLimit?: "<int 0 9>"
      paused?: "<bool>"
      progressDeadlineSeconds?: "<int 100 900>"
      strategy?:
        $one:
        - {"type?": RollingUpdate, "rollingUpdate?": {"maxSurge?": "<int 1 99>%", "maxUnavailable?": *count}}
        - type: Recreate
  StatefulSet:
    spec:
      <<: *replicas
      serviceName: peers
      podManagementPolicy?: "<OrderedReady|Parallel>"
      revisionHistoryLimit?: *count
      ordinals?: {start: *count}
      persistentVolumeClaimRetentionPolicy?: {"whenDeleted?": "<Retain|Delete>", "whenScaled?": "<Retain|Delete>"}
      updateStrategy?:
        $one:
        - {type: RollingUpdate, "rollingUpdate?": {"partition?": *count, "maxUnavailable?": *count}}
        - type: OnDelete
      volumeClaimTemplates?:
      - apiVersion?: v1
        kind?: PersistentVolumeClaim
        metadata: {<<: *systemMeta, name: state, "labels?": *map, "annotations?": *map, "finalizers?": ["example.test/<name>"]}
        spec: *claimSpec
  DaemonSet:
    spec:
      selector: *ownSelector
      template: *template
      minReadySeconds?: *count
      revisionHistoryLimit?: *count
      updateStrategy?:
        $one:
        - {"type?": RollingUpdate, "rollingUpdate?": {maxUnavailable: *count, "maxSurge?": 0}}
        - type: OnDelete
  ReplicaSet:
    spec: *replicas
  ReplicationController:
    spec: {"replicas?": "<int 0 3>", "minReadySeconds?": *count, "selector?": {app: a}, template: *template}
  ControllerRevision:
    revision: *count
    data: {spec: {a: "<name>"}}
  Job:
    spec:
      <<: *job
      $oneSelector: [{"manualSelector?": false}, {manualSelector: true, selector: *ownSelector}]
  CronJob:
    spec:
      schedule: "<int 0 59> 3 * * *"
      timeZone?: Europe/Berlin
      startingDeadlineSeconds?: *seconds
      concurrencyPolicy?: "<Allow|Forbid|Replace>"
      suspend?: "<bool>"
      successfulJobsHistoryLimit?: "<int 0 9>"
      failedJobsHistoryLimit?: "<int 0 9>"
      jobTemplate:
        metadata?: {<<: *templateMeta, "finalizers?": ["example.test/<name>"]}
        spec: {<<: *job, "manualSelector?": false}
  Service:
    spec:
      $one:
      - <<: *routed
        type?: ClusterIP
        $oneAddress: [{"clusterIP?": "10.96.<int 10 250>.<int 1 250>"}, {clusterIP: None, clusterIPs: [None], selector: *map}]
      - {<<: *routed, externalIPs: ["203.0.113.<int 1 250>"], "externalTrafficPolicy?": "<Cluster|Local>", "loadBalancerIP?": 203.0.113.7}
      - {<<: *routed, type: NodePort, ports: [{<<: *servicePort, "nodePort?": "<int 30000 30999>"}], "externalTrafficPolicy?": "<Cluster|Local>"}
      - <<: *routed
        type: LoadBalancer
        loadBalancerIP?: "203.0.113.<int 1 250>"
        loadBalancerSourceRanges?: [192.0.2.0/24]
        loadBalancerClass?: "example.test/<name>"
        allocateLoadBalancerNodePorts?: "<bool>"
        $onePolicy: [{externalTrafficPolicy: Local, "healthCheckNodePort?": "<int 31000 31999>"}, {"externalTrafficPolicy?": Cluster}]
      - {type: ExternalName, externalName: "<name>.test", "ports?": [*servicePort]}
  Endpoints:
    subsets:
    - addresses: [*address]
      notReadyAddresses?: [{<<: *address, ip: "198.51.100.<int 100 199>"}]
      ports: [{"name?": web, port: *port, "protocol?": "<TCP|UDP>", "appProtocol?": http}]
  EndpointSlice:
    metadata: {labels: {kubernetes.io/service-name: "<name>"}}
    addressType: IPv4
    endpoints:
    - addresses: ["198.51.100.<int 1 99>"]
      conditions?: {"ready?": "<bool>", "serving?": "<bool>", "terminating?": "<bool>"}
      hostname?: "<name>"
      nodeName?: "<name>"
      zone?: "<name>"
      targetRef?: *objectRef
      hints?: {"forZones?": [*ref], "forNodes?": [*ref]}
    ports?: [{"name?": web, port: *port, "protocol?": "<TCP|UDP>", "appProtocol?": http}]
  NetworkPolicy:
    spec:
      podSelector: *selector
      policyTypes?: [Ingress, Egress]
      ingress?: [{"ports?": *policyPorts, "from?": *peers}]
      egress?: [{"ports?": *policyPorts, "to?": *peers}]
  PodDisruptionBudget:
    spec:
      $one: [{minAvailable: *count}, {maxUnavailable: "<int 1 99>%"}]
      selector: *selector
      unhealthyPodEvictionPolicy?: "<IfHealthyBudget|AlwaysAllow>"
  Ingress:
    spec:
      ingressClassName?: "<name>"
      defaultBackend?: *backend
      tls?: [{"hosts?": ["<name>.test"], secretName: "<name>"}]
      rules: [{host: "<name>.test", http: {paths: [{path: "/<name>", pathType: "<Exact|Prefix|ImplementationSpecific>", backend: *backend}]}}]
  IngressClass:
    spec:
      controller: "example.test/<name>"
      parameters?:
        {"apiGroup?": example.test, kind: Settings, name: "<name>", $one: [{"scope?": Cluster}, {scope: Namespace, namespace: "<name>"}]}
  HorizontalPodAutoscaler:
    spec:
      scaleTargetRef: {apiVersion: apps/v1, kind: "<Deployment|StatefulSet>", name: "<name>"}
      minReplicas?: *count
      maxReplicas: "<int 10 20>"
      behavior?: {"scaleUp?": *scaling, "scaleDown?": *scaling}
      metrics?:
      - {type: Resource, resource: {name: cpu, target: *metricTarget}}
      - $some:
        - {type: ContainerResource, containerResource: {name: cpu, container: "<name>", target: *metricTarget}}
        - type: Object
          object: {describedObject: {"apiVersion?": v1, kind: Service, name: "<name>"}, metric: {name: requests_per_second}, target: *customTarget}
        - type: Pods
          pods: {metric: *customMetric, target: {type: AverageValue, averageValue: "<int 1 99>m", "value?": 5m, "averageUtilization?": *count}}
        - {type: External, external: {metric: *customMetric, target: {<<: *customTarget, "averageUtilization?": *count}}}
  ResourceQuota:
    spec:
      $one:
      - hard: {pods: "<1|20>", "limits.memory?": "<int 1 99>Gi"}
        scopes?: ["<Terminating|NotTerminating|NotBestEffort>"]
        scopeSelector?: {matchExpressions: [{scopeName: PriorityClass, operator: "<In|NotIn>", values: ["<name>"]}]}
      - hard: {services: "<50|90>", "replicationcontrollers?": "5", "count/deployments.apps?": "5", "requests.storage?": "<int 1 99>Gi"}
  LimitRange:
    spec:
      limits:
      - type: Container
        min?: {memory: "<int 10 19>Mi"}
        defaultRequest?: {memory: "<int 20 29>Mi"}
        default?: {memory: "<int 30 39>Mi"}
        max?: {memory: "<int 800 999>Mi"}
        maxLimitRequestRatio?: {cpu: "<2|4>"}
      - $some: [{type: Pod, max: {cpu: "<2|4>"}}, {type: PersistentVolumeClaim, max: {storage: "<int 1 99>Gi"}}]
  ConfigMap: {"immutable?": "<bool>", "data?": {a: "<name>", "b.txt?": ""}, "binaryData?": {c: "<AAEC|/w==>"}}
  Secret: {"immutable?": "<bool>", "type?": "<Opaque|example.test/key>", "data?": {a: "<AAEC|/w==>"}}
  PersistentVolumeClaim:
    spec: *claimSpec
  PersistentVolume:
    spec:
      capacity: {storage: "<int 1 99>Gi"}
      accessModes: ["<ReadWriteOnce|ReadWriteMany|ReadOnlyMany>"]
      claimRef?: {<<: *objectRef, "kind?": PersistentVolumeClaim}
      persistentVolumeReclaimPolicy?: "<Retain|Delete|Recycle>"
      storageClassName?: "<name>"
      volumeMode?: Filesystem
      $one:
      - hostPath: {path: "/srv/<name>", "type?": "<Directory|DirectoryOrCreate>"}
      - {nfs: *nfs, "mountOptions?": [hard]}
      - local: {path: "/srv/<name>", "fsType?": ext4}
        nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: *expressions}]}}
      - volumeAttributesClassName?: "<name>"
        csi:
          <<: *disk
          driver: csi.example.test
          volumeHandle: "<name>"
          volumeAttributes?: *map
          controllerPublishSecretRef?: *secretRef
          nodeStageSecretRef?: *secretRef
          nodePublishSecretRef?: *secretRef
          controllerExpandSecretRef?: *secretRef
          nodeExpandSecretRef?: *secretRef
      - gcePersistentDisk: *gce
      - awsElasticBlockStore: *aws
      - glusterfs: {<<: *gluster, "endpointsNamespace?": "<name>"}
      - rbd: {<<: *rbd, "secretRef?": *secretRef}
      - flexVolume: {<<: *flex, "secretRef?": *secretRef}
      - cinder: {<<: *cinder, "secretRef?": *secretRef}
      - cephfs: {<<: *ceph, "secretRef?": *secretRef}
      - flocker: *flocker
      - azureFile: {<<: *azureFile, "secretNamespace?": "<name>"}
      - vsphereVolume: *vsphere
      - quobyte: *quobyte
      - azureDisk: *azureDisk
      - photonPersistentDisk: *photon
      - portworxVolume: *portworx
      - scaleIO: {<<: *scaleIO, secretRef: *secretRef}
      - storageos: {<<: *storageOS, "secretRef?": {<<: *objectRef, namespace: "<name>"}}
  StorageClass:
    provisioner: "<skein.dev/local|example.test/disk>"
    parameters?: {a: "<name>"}
    reclaimPolicy?: "<Delete|Retain>"
    mountOptions?: [noatime]
    allowVolumeExpansion?: "<bool>"
    volumeBindingMode?: "<Immediate|WaitForFirstConsumer>"
  PriorityClass: {value: *id, "globalDefault?": "<bool>", "description?": "<name>", "preemptionPolicy?": "<Never|PreemptLowerPriority>"}
  RuntimeClass:
    handler: "<runc|other>"
    overhead?: {podFixed: {memory: "<int 1 99>Mi"}}
    scheduling?:
      nodeSelector?: *map
      tolerations?: [{key: "<name>", "operator?": Equal, "value?": "<name>", effect: NoExecute, "tolerationSeconds?": *seconds}]
  ServiceAccount: {"automountServiceAccountToken?": "<bool>", "secrets?": [*ref], "imagePullSecrets?": [*ref]}
  Role:
    rules?: [*rule]
  ClusterRole:
    $one:
    - rules?: [*rule, {nonResourceURLs: ["/<name>"], verbs: [get]}]
    - aggregationRule: {clusterRoleSelectors: [{matchLabels: {example.test/part: "<name>"}, "matchExpressions?": *expressions}]}
  RoleBinding:
    subjects?: *subjects
    roleRef: {"apiGroup?": rbac.authorization.k8s.io, kind: "<Role|ClusterRole>", name: "<name>"}
  ClusterRoleBinding:
    subjects?: *subjects
    roleRef: {"apiGroup?": rbac.authorization.k8s.io, kind: ClusterRole, name: "<name>"}
  Lease:
    spec:
      holderIdentity?: "<name>"
      leaseDurationSeconds?: *seconds
      acquireTime?: "2019-01-01T10:00:00.00000<int 1 9>Z"
      renewTime?: "2019-01-01T10:00:01.00000<int 1 9>Z"
      leaseTransitions?: *count
      $one: [{}, {strategy: OldestEmulationVersion, "preferredHolder?": "<name>"}]
  CustomResourceDefinition:
    metadata: {name: "widgets.$NAME.example.test"}
    spec:
      group: $NAME.example.test
      scope: "<Namespaced|Cluster>"
      names: {kind: Widget, plural: widgets, "singular?": widget, "listKind?": Widgets, "shortNames?": ["<name>"], "categories?": ["<name>"]}
      preserveUnknownFields?: false
      conversion?:
        $one:
        - strategy: None
        - {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: *clientConfig}}
      versions:
      - name: v1
        served: true
        storage: true
        $one: [{}, {deprecated: true, "deprecationWarning?": "<name>"}]
        schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {size: {type: string, "default?": "<name>"}}}}}}
        subresources?:
          status?: {}
          scale?: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, "labelSelectorPath?": .status.selector}
        additionalPrinterColumns?: [{name: Size, type: string, jsonPath: .spec.size, "format?": byte, "description?": "<name>", "priority?": 1}]
        selectableFields?: [{jsonPath: .spec.size}]
  APIService:
    metadata: {name: "v1.$NAME.example.test"}
    spec:
      group: $NAME.example.test
      version: v1
      service: {namespace: $NS, name: "<name>", "port?": *port}
      groupPriorityMinimum: *count
      versionPriority: *count
      $one: [{insecureSkipTLSVerify: true}, {caBundle: YQ==}]
  Node:
    spec:
      unschedulable?: "<bool>"
      taints: [{key: "<name>", "value?": "<name>", effect: "<NoSchedule|PreferNoSchedule|NoExecute>", "timeAdded?": *time}]
  Namespace: {}
  Event:
    involvedObject: {<<: *objectRef, namespace: $NS}
    related?: *objectRef
    reason: "<name>"
    message?: "<name> <name>"
    type: "<Normal|Warning>"
    $one:
    - {"source?": {component: "<name>", "host?": "<name>"}, "firstTimestamp?": *time, "lastTimestamp?": *time, "count?": *count}
    - eventTime: "2019-01-01T10:00:00.00000<int 1 9>Z"
      series?: {count: "<int 2 9>", lastObservedTime: "2019-01-01T10:00:01.000001Z"}
      action: "<name>"
      reportingComponent: "example.test/<name>"
      reportingInstance: "<name>"
  MutatingWebhookConfiguration:
    webhooks?: [{<<: *webhook, "reinvocationPolicy?": "<Never|IfNeeded>"}]
  ValidatingWebhookConfiguration:
    webhooks?: [*webhook]
  ValidatingAdmissionPolicy:
    spec:
      paramKind?: {apiVersion: v1, kind: ConfigMap}
      matchConstraints: *match
      validations: [{expression: "true", "message?": "<name>", "reason?": "<Invalid|Forbidden>", "messageExpression?": "'<name>'"}]
      failurePolicy?: "<Ignore|Fail>"
      auditAnnotations?: [{key: "<name>", valueExpression: "'<name>'"}]
      matchConditions?: *conditions
      variables?: *conditions
  ValidatingAdmissionPolicyBinding:
    spec:
      policyName: "<name>"
      validationActions: ["<Deny|Warn|Audit>"]
      matchResources?: *match
      paramRef?: {$one: [{name: "<name>"}, {selector: *selector}], "namespace?": "<name>", parameterNotFoundAction: "<Allow|Deny>"}
