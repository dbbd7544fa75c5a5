package object

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/policy"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
)

// The names of the kinds, as in Kubernetes' JSON and in state.Key.
const (
	KindPod         = "Pod"
	KindDeployment  = "Deployment"
	KindStatefulSet = "StatefulSet"
	KindDaemonSet   = "DaemonSet"
	KindReplicaSet  = "ReplicaSet"

	KindReplicationController = "ReplicationController"

	KindJob       = "Job"
	KindCronJob   = "CronJob"
	KindRevision  = "Revision"
	KindNode      = "Node"
	KindNamespace = "Namespace"
	KindEvent     = "Event"
	KindImage     = "Image"
	KindConfigMap = "ConfigMap"
	KindSecret    = "Secret"
	KindService   = "Service"

	KindEndpoints             = "Endpoints"
	KindEndpointSlice         = "EndpointSlice"
	KindNetworkPolicy         = "NetworkPolicy"
	KindResolvedNetworkPolicy = "Selection" // internal
	KindPodDisruptionBudget   = "PodDisruptionBudget"

	KindResourceQuota = "ResourceQuota"
	KindLimitRange    = "LimitRange"

	KindHorizontalPodAutoscaler = "HorizontalPodAutoscaler"
	KindPersistentVolumeClaim   = "PersistentVolumeClaim"
	KindPersistentVolume        = "PersistentVolume"
	KindVolumeState             = "VolumeState"      // internal
	KindVolumeAssignment        = "VolumeAssignment" // internal
	KindStorageClass            = "StorageClass"
	KindPriorityClass           = "PriorityClass"

	KindServiceAccount     = "ServiceAccount"
	KindRole               = "Role"
	KindClusterRole        = "ClusterRole"
	KindRoleBinding        = "RoleBinding"
	KindClusterRoleBinding = "ClusterRoleBinding"

	KindToken     = "Token"     // internal
	KindKeyring   = "Keyring"   // internal
	KindAuthority = "Authority" // internal
)

// FormatNewest is the newest format that this build reads and writes. Whatever stores
// something that builds of the format before would misread raises it.
//
//	5  HorizontalPodAutoscaler, StatefulSet, PersistentVolumeClaim, PersistentVolume
//	6  StorageClass; PersistentVolumes made by hand, copied and moved
//	7  Job, CronJob, DaemonSet, ReplicaSet and what else of Kubernetes places and limits Pods
//	8  LimitRange, AddressPool, Services of type LoadBalancer; files of images in volumes, further names of Services;
//	   ServiceAccount, Role, ClusterRole and their bindings
//	9  Endpoints and EndpointSlices that people write; ephemeral and nfs volumes of Pods; users of containers by name,
//	   owners of mounted files
//	10 Pods that ask for what no node has, such as devices and the disks of clouds; Services that wait for a port of another;
//	   metrics of programs in HorizontalPodAutoscalers;
//	   leases of addresses that end within a second
//	11 hosts that probes and hooks name; tokens of ServiceAccounts; PersistentVolumes of other drivers of CSI
//	12 VolumeState, VolumeAssignment and BackupSchedule;
//	   container settings of Compose services;
//	   the annotations backup-verify, last-backup and last-backup-state;
//	   backup schedules that end a week with Sunday (7, fri-sun) or spell a descriptor freely (@Daily)
//	   CronJobs with "@every" or a schedule that is never due; local volumes for ReadWriteMany and ReadOnlyMany claims
//	   the annotations compose.skein.dev/* of Pods, which older nodes ignore
//	   Services that forward all ports; Compose networks, links and host names of Pods
const FormatNewest = 12

// kinds lists the kinds, in the order in which people see them. DESIGN.md
// says how to add one.
var kinds = slices.Concat(workloads, []*Kind{
	networking.ServiceKind(), networking.EndpointsKind(), networking.EndpointSliceKind(), networking.NetworkPolicyKind(), networking.AddressPoolKind(), policy.PodDisruptionBudgetKind(),
	autoscaling.HorizontalPodAutoscalerKind(workloads...), quota.ResourceQuotaKind(), quota.LimitRangeKind(),
	core.ConfigMapKind(), core.SecretKind(), storage.PersistentVolumeClaimKind(), storage.PersistentVolumeKind(), storage.StorageClassKind(), scheduling.PriorityClassKind(), core.ServiceAccountKind(), rbac.RoleKind(), rbac.ClusterRoleKind(), rbac.RoleBindingKind(), rbac.ClusterRoleBindingKind(), core.NodeKind(), core.NamespaceKind(), core.EventKind(), cluster.ImageKind(),
	networking.ResolvedNetworkPolicyKind(), cluster.TokenKind(), cluster.KeyringKind(), cluster.AuthorityKind(),
	storage.VolumeStateKind(), storage.VolumeAssignmentKind(), cluster.BackupScheduleKind(),
})

// workloads are the kinds with a PodTemplate.
var workloads = []*Kind{
	core.PodKind(), apps.DeploymentKind(), apps.StatefulSetKind(), apps.DaemonSetKind(), apps.ReplicaSetKind(), apps.ReplicationControllerKind(), batch.JobKind(), batch.CronJobKind(), apps.RevisionKind(),
}

// KindsByName has the kinds by their names.
var KindsByName = by(func(k *Kind) string { return k.Name })

var kindsByType = by(func(k *Kind) reflect.Type { return k.Type })

func by[K comparable](key func(*Kind) K) map[K]*Kind {
	out := make(map[K]*Kind, len(kinds))
	for _, k := range kinds {
		out[key(k)] = k
	}
	return out
}

// KindOf returns the kind of an object, nil if it is none that is stored.
func KindOf(obj Object) *kind.Kind {
	t := reflect.TypeOf(obj)
	if t == nil || t.Kind() != reflect.Pointer {
		return nil
	}
	return kindsByType[t.Elem()]
}

// Kinds returns the kinds that people see. All who ask share the list, so it must not be modified.
func Kinds() []Kind { return visibleKinds() }

var visibleKinds = sync.OnceValue(func() []Kind {
	var out []Kind
	for _, k := range kinds {
		if !k.Internal {
			out = append(out, *k)
		}
	}
	return slices.Clip(out)
})

// KindNamed returns the kind with this exact name, internal or not.
func KindNamed(name string) (Kind, bool) {
	k, ok := KindsByName[name]
	if !ok {
		return Kind{}, false
	}
	return *k, true
}

// Lookup finds the kind that a person means by a word: singular, plural or
// short, in any case, with its group and version or without ("jobs.batch", "jobs.v1.batch").
// Internal kinds are not found.
func Lookup(word string) (Kind, bool) {
	word, group, _ := strings.Cut(strings.ToLower(word), ".")
	for _, k := range kinds {
		if word != "" && !k.Internal && (word == k.Singular || word == k.Plural || word == k.Short) && inGroup(k, group) {
			return *k, true
		}
	}
	return Kind{}, false
}

// inGroup tells whether what follows the name of a kind fits it: the beginning of its group, with or
// without a version in front. Every kind has had a v1.
func inGroup(k *Kind, text string) bool {
	version, group, _ := strings.Cut(text, ".")
	return strings.HasPrefix(k.APIVersion, text) || (version == "v1" || strings.HasSuffix(k.APIVersion, "/"+version)) && strings.HasPrefix(k.APIVersion, group)
}

// Nearest returns the plural of the kind whose name is closest to a word that
// Lookup does not know, or nothing when none is close. Short names come last, as
// many words are like them.
func Nearest(word string) string {
	word = strings.ToLower(word)
	var names, short []string
	plural := map[string]string{}
	for _, k := range kinds {
		if k.Internal {
			continue
		}
		names = append(names, k.Plural, k.Singular)
		plural[k.Plural], plural[k.Singular] = k.Plural, k.Plural
		if len(k.Short) > 2 {
			short = append(short, k.Short, k.Short+"s")
			plural[k.Short], plural[k.Short+"s"] = k.Plural, k.Plural
		}
	}
	return plural[cmp.Or(schema.NearestName(word, names), schema.NearestName(word, short))]
}

// otherWords are short names of kinds that Kubernetes has and we have not.
var otherWords = map[string]string{
	"ing": "Ingress", "ingresses": "Ingress",
	"gtw": "Gateway", "gc": "GatewayClass", "csr": "CertificateSigningRequest",
	"crd": "CustomResourceDefinition",
}

// Unsupported tells why there are no objects of the kind of Kubernetes that a
// word means, and what to do instead. It is false of any other word.
func Unsupported(word string) (msg, hint string, ok bool) {
	word, _, _ = strings.Cut(strings.ToLower(word), ".")
	for _, known := range []map[string]string{LaterKinds, NeverKinds} {
		for name := range known {
			if lower := strings.ToLower(name); word == lower || slices.Contains(plurals(lower), word) || otherWords[word] == name {
				msg, hint = RefusedKind(name)
				return msg, hint, true
			}
		}
	}
	return "", "", false
}

// plurals are those that a word may have.
func plurals(word string) []string {
	return []string{word + "s", word + "es", strings.TrimSuffix(word, "y") + "ies"}
}

// Schemas are the rules on the fields of every kind that people may write, from a manifest
// or by a patch.
var Schemas = sync.OnceValue(func() map[string]*schema.Field {
	top := slices.Concat([]schema.Rule{schema.Accept("apiVersion", "kind")}, schema.Within("metadata", metadataRules))
	out := make(map[string]*schema.Field)
	for _, k := range kinds {
		if k.Fields != nil {
			out[k.Name] = schema.NewField(top, k.Fields)
		}
	}
	return out
})

// TellNotYet says of a kind or a field that it comes later.
const TellNotYet = "not supported yet, it comes in a later version"

// LaterKinds and NeverKinds are kinds of Kubernetes that people will try, with
// what they can do instead.
var LaterKinds = map[string]string{
	"Ingress":        "until then write a Service of type NodePort",
	"IngressClass":   "until then write a Service of type NodePort",
	"Gateway":        "until then write a Service of type NodePort",
	"GatewayClass":   "until then write a Service of type NodePort",
	"HTTPRoute":      "until then write a Service of type NodePort",
	"GRPCRoute":      "until then write a Service of type NodePort",
	"TLSRoute":       "until then write a Service of type NodePort",
	"TCPRoute":       "until then write a Service of type NodePort",
	"UDPRoute":       "until then write a Service of type NodePort",
	"ReferenceGrant": "until then write a Service of type NodePort",
}

// NeverKinds are the kinds that are not planned, see [LaterKinds].
var NeverKinds = map[string]string{
	"CustomResourceDefinition":       "write what you need as Deployments",
	"MutatingWebhookConfiguration":   "validate manifests before you apply them",
	"ValidatingWebhookConfiguration": "validate manifests before you apply them",
	"VolumeAttachment":               "volumes need no driver: leave it out",
	"VolumeAttributesClass":          "leave it out, and volumeAttributesClassName with it",
	"VolumeSnapshot":                 "copies are kept by themselves, see \"skein volume ls\"",
	"VolumeSnapshotClass":            "copies are kept by themselves: leave it out",
	"CSIDriver":                      "volumes need no driver: leave it out",
	"CSINode":                        "volumes need no driver: leave it out",
	"CSIStorageCapacity":             "volumes need no driver: leave it out",
	"RuntimeClass":                   "every container runs under runc: remove it, and runtimeClassName with it",
	"PodTemplate":                    "write a Deployment",
	"ControllerRevision":             "\"skein get revisions\" shows those of Deployments, StatefulSets and DaemonSets",
	"PodSecurityPolicy":              "annotations of a Namespace say what its Pods may do to their machines",
	"APIService":                     "leave a metrics-server out: \"skein top\" and HorizontalPodAutoscalers need none; write what else you need as Deployments",
	"Lease":                          "for a Pod that never runs twice write the annotation skein.dev/exclusive",
	"CertificateSigningRequest":      "people get access by \"skein token create\", machines by \"skeind run --join\"",
	"FlowSchema":                     "leave it out: the API shares its time out by itself",
	"PriorityLevelConfiguration":     "leave it out: the API shares its time out by itself",
	"ResourceClaim":                  "ask for cpu and memory: other devices cannot be shared out",
	"ResourceClaimTemplate":          "ask for cpu and memory: other devices cannot be shared out",
	"ResourceSlice":                  "ask for cpu and memory: other devices cannot be shared out",
	"DeviceClass":                    "ask for cpu and memory: other devices cannot be shared out",
	"ServiceCIDR":                    "addresses of Services are out of 10.96.0.0/16",
	"IPAddress":                      "addresses of Services are out of 10.96.0.0/16",
	"MutatingAdmissionPolicy":        "validate manifests before you apply them",
	"MutatingAdmissionPolicyBinding": "validate manifests before you apply them",

	"ValidatingAdmissionPolicy":        "validate manifests before you apply them",
	"ValidatingAdmissionPolicyBinding": "validate manifests before you apply them",
}

// KnownKind reports whether Kubernetes has a kind, or its sister projects.
func KnownKind(name string) bool {
	_, ours := KindsByName[name]
	_, later := LaterKinds[name]
	_, never := NeverKinds[name]
	return ours || later || never
}

// IsExtension reports whether an apiVersion is of a group that Kubernetes itself has not.
func IsExtension(version string) bool {
	group, _, grouped := strings.Cut(version, "/")
	return grouped && strings.Contains(group, ".") && !strings.HasSuffix(group, ".k8s.io") && group+"/v1" != Group
}

// RefusedKind tells why a kind cannot be given in a manifest.
func RefusedKind(name string) (msg, hint string) {
	switch name {
	case KindNode:
		return "nodes are not made by manifests", "a machine joins with \"skeind run --join\"; change a node with \"skein label\" and \"skein node\""
	case KindEvent:
		return "events are written by the cluster", "see them with \"skein events\""
	case KindRevision:
		return "revisions are made by their Deployment, StatefulSet or DaemonSet", "change its template"
	case KindImage:
		return "images are not made by manifests", "load one with \"skein image import FILE.tar\""
	}
	if hint, ok := LaterKinds[name]; ok {
		return "the kind " + name + " is " + TellNotYet, hint
	}
	if hint, ok := NeverKinds[name]; ok {
		return "the kind " + name + " is not supported", hint
	}
	var known []string
	for _, k := range kinds {
		if k.Manifest {
			known = append(known, k.Name)
		}
	}
	if near := schema.NearestName(name, known); near != "" {
		return fmt.Sprintf("there is no kind %q", schema.Clip(name)), "did you mean " + near + "?"
	}
	return fmt.Sprintf("there is no kind %q", schema.Clip(name)), "these are supported: " + strings.Join(known, ", ")
}
