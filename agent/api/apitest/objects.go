package apitest

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// WebManifest is the Deployment "web" with two replicas.
const WebManifest = `apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: skein/demo:v1
`

// MinimalManifests holds a manifest for each writable kind. %[1]s is the object's name.
var MinimalManifests = map[string]string{
	object.KindCustomResourceDefinition:       "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: %[1]ss.example.test}, spec: {group: example.test, scope: Namespaced, names: {kind: K%[1]s, plural: %[1]ss}, versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}",
	object.KindMutatingWebhookConfiguration:   "{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: %[1]s}}",
	object.KindValidatingWebhookConfiguration: "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: %[1]s}}",

	object.KindService:                 "{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {selector: {app: %[1]s}, ports: [{port: 80}]}}",
	object.KindEndpoints:               "{apiVersion: v1, kind: Endpoints, metadata: {name: %[1]s}, subsets: [{addresses: [{ip: 198.51.100.7}], ports: [{port: 80}]}]}",
	object.KindEndpointSlice:           "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %[1]s, labels: {kubernetes.io/service-name: %[1]s}}, endpoints: [{addresses: [198.51.100.7]}], ports: [{port: 80}]}",
	object.KindDeployment:              "{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: i}]}}}}",
	object.KindStatefulSet:             "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %[1]s}, spec: {serviceName: %[1]s, selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: i}]}}}}",
	object.KindDaemonSet:               "{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: i}]}}}}",
	object.KindJob:                     "{apiVersion: batch/v1, kind: Job, metadata: {name: %[1]s}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}",
	object.KindReplicaSet:              "{apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: %[1]s}, spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: i}]}}}}",
	object.KindReplicationController:   "{apiVersion: v1, kind: ReplicationController, metadata: {name: %[1]s}, spec: {template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: i}]}}}}",
	object.KindCronJob:                 "{apiVersion: batch/v1, kind: CronJob, metadata: {name: %[1]s}, spec: {schedule: '0 3 * * *', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}",
	object.KindPod:                     "{apiVersion: v1, kind: Pod, metadata: {name: %[1]s}, spec: {containers: [{name: c, image: i}]}}",
	object.KindConfigMap:               "{apiVersion: v1, kind: ConfigMap, metadata: {name: %[1]s}, data: {a: b}}",
	object.KindSecret:                  "{apiVersion: v1, kind: Secret, metadata: {name: %[1]s}, stringData: {a: b}}",
	object.KindNetworkPolicy:           "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %[1]s}, spec: {podSelector: {matchLabels: {app: %[1]s}}}}",
	object.KindResourceQuota:           "{apiVersion: v1, kind: ResourceQuota, metadata: {name: %[1]s}, spec: {hard: {pods: 1000}}}",
	object.KindAddressPool:             "{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: %[1]s}, spec: {addresses: [192.0.2.50-59]}}",
	object.KindIngress:                 "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: %[1]s}, spec: {rules: [{host: %[1]s.test}], defaultBackend: {service: {name: %[1]s, port: {number: 80}}}}}",
	object.KindIngressClass:            "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: %[1]s}, spec: {controller: skein.dev/router}}",
	object.KindRouter:                  "{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default, labels: {example: %[1]s}}}",
	object.KindProjectPlacement:        "{apiVersion: skein.dev/v1, kind: ProjectPlacement, metadata: {name: project, labels: {example: %[1]s}}, spec: {node: n1, directory: /srv/shop}}",
	object.KindProjectNetwork:          "{apiVersion: skein.dev/v1, kind: ProjectNetwork, metadata: {name: project, labels: {example: %[1]s}}, spec: {isolated: true}}",
	object.KindDockerNetwork:           "{apiVersion: skein.dev/v1, kind: DockerNetwork, metadata: {name: web-4b5e57f6, labels: {example: %[1]s}}, spec: {name: web, node: n1}}",
	object.KindLimitRange:              "{apiVersion: v1, kind: LimitRange, metadata: {name: %[1]s}, spec: {limits: [{type: Container, max: {memory: 2Gi}}]}}",
	object.KindPodDisruptionBudget:     "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: %[1]s}, spec: {minAvailable: 1, selector: {matchLabels: {app: %[1]s}}}}",
	object.KindHorizontalPodAutoscaler: "{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: %[1]s}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: %[1]s}}}",
	object.KindPersistentVolumeClaim:   "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %[1]s}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}",
	object.KindPersistentVolume:        "{apiVersion: v1, kind: PersistentVolume, metadata: {name: %[1]s}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /mnt/%[1]s}}}",
	object.KindPriorityClass:           "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: %[1]s}, value: 10}",
	"ValidatingAdmissionPolicy":        "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: %[1]s}, spec: {matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [example.test], apiVersions: [v1], resources: [%[1]ss]}]}, validations: [{expression: 'true'}]}}",
	object.KindAPIService:              "{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.%[1]s.test}, spec: {group: %[1]s.test, version: v1, groupPriorityMinimum: 100, versionPriority: 100}}",
	"ValidatingAdmissionPolicyBinding": "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: %[1]s}, spec: {policyName: %[1]s, validationActions: [Deny]}}",
	object.KindServiceAccount:          "{apiVersion: v1, kind: ServiceAccount, metadata: {name: %[1]s}}",
	object.KindRuntimeClass:            "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: %[1]s}, handler: runc}",
	object.KindPodTemplate:             "{apiVersion: v1, kind: PodTemplate, metadata: {name: %[1]s}, template: {spec: {containers: [{name: c, image: i}]}}}",
	object.KindControllerRevision:      "{apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: %[1]s}, data: {size: 1}, revision: 1}",
	object.KindLease:                   "{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: %[1]s}, spec: {holderIdentity: web-1}}",
	object.KindRole:                    "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: %[1]s}, rules: [{apiGroups: [apps], resources: [deployments], verbs: [get]}]}",
	object.KindClusterRole:             "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: %[1]s}, rules: [{apiGroups: [apps], resources: [deployments], verbs: [get]}]}",
	object.KindRoleBinding:             "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: %[1]s}, roleRef: {kind: Role, name: %[1]s}}",
	object.KindClusterRoleBinding:      "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: %[1]s}, roleRef: {kind: ClusterRole, name: %[1]s}}",
	object.KindStorageClass:            "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: %[1]s}, provisioner: skein.dev/local}",
	object.KindNamespace:               "{apiVersion: v1, kind: Namespace, metadata: {name: %[1]s}}",
}

// ApplyMany applies n minimal objects of a kind, named prefix0, prefix1 and so on, in batches of
// batchSize.
func (w *World) ApplyMany(tb testing.TB, kind, prefix string, n, batchSize int) {
	tb.Helper()
	for first := 0; first < n; first += batchSize {
		var text strings.Builder
		for i := first; i < min(n, first+batchSize); i++ {
			fmt.Fprintf(&text, MinimalManifests[kind]+"\n---\n", fmt.Sprint(prefix, i))
		}
		if _, err := w.Root.Apply(tb.Context(), &skeinv1.ApplyRequest{Manifest: []byte(text.String())}); err != nil {
			tb.Fatalf("%s: %v", kind, err)
		}
	}
}

// ForWritableKinds calls do for each kind that a manifest may contain.
func ForWritableKinds(do func(kind string)) {
	for _, kind := range object.Kinds() {
		if kind.Manifest {
			do(kind.Name)
		}
	}
}

// RunPod makes n1 the leader and puts a Pod on it. Commands in the Pod print "hello", echo one byte
// and then wait for the call to end.
func (w *World) RunPod(name string) {
	w.Server.Cfg.Pods = echoPods{}
	w.Consensus.SetLeader("n1")
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "u"},
		Spec:       corev1.PodSpec{NodeName: "n1", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	})
}

// SecretValue is the password in SecretManifest, the Secret "db".
const (
	SecretValue    = "hunter2-canary-91d4"
	SecretManifest = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\nstringData: {password: " + SecretValue + "}\n"
)

// NodePortService returns the manifest of a NodePort Service with two ports. extra is added to its
// spec.
func NodePortService(name, extra string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: NodePort%s, selector: {app: web}, ports: [{name: a, port: 80}, {name: b, port: 53, protocol: UDP}]}}\n", name, extra)
}

// Services returns all Services.
func (w *World) Services() []*corev1.Service {
	w.T.Helper()
	var out []*corev1.Service
	for _, row := range w.Consensus.Store().List(object.KindService, "", "") {
		s, err := object.Decode[corev1.Service](row)
		if err != nil {
			w.T.Fatal(err)
		}
		out = append(out, s)
	}
	return out
}

// Replicas returns the desired replicas of a Deployment, or -1 if it does not exist.
func (w *World) Replicas(name string) int32 {
	w.T.Helper()
	row, ok := w.Consensus.Store().Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: name})
	if !ok {
		return -1
	}
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		w.T.Fatal(err)
	}
	return *d.Spec.Replicas
}
