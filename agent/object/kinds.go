package object

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/coordination"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/object/extension"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/policy"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/runtimeclass"
	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
)

// Kind names, as used in Kubernetes JSON and in state.Key.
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
	KindLease     = "Lease"
	KindImage     = "Image"
	KindConfigMap = "ConfigMap"
	KindSecret    = "Secret"
	KindService   = "Service"

	KindEndpoints             = "Endpoints"
	KindServiceEndpoints      = "ServiceEndpoints" // internal
	KindEndpointSlice         = "EndpointSlice"
	KindNetworkPolicy         = "NetworkPolicy"
	KindResolvedNetworkPolicy = "Selection" // internal
	KindPodDisruptionBudget   = "PodDisruptionBudget"

	KindIngress        = "Ingress"
	KindIngressClass   = "IngressClass"
	KindRouter         = "Router"
	KindSite           = "Site" // internal
	KindTLSCertificate = "TLSCertificate"
	KindGatewayAddress = "GatewayAddress" // internal

	KindResourceQuota = "ResourceQuota"
	KindLimitRange    = "LimitRange"

	KindHorizontalPodAutoscaler = "HorizontalPodAutoscaler"
	KindPersistentVolumeClaim   = "PersistentVolumeClaim"
	KindPersistentVolume        = "PersistentVolume"
	KindVolumeState             = "VolumeState"      // internal
	KindVolumeAssignment        = "VolumeAssignment" // internal
	KindStorageClass            = "StorageClass"
	KindPriorityClass           = "PriorityClass"
	KindRuntimeClass            = "RuntimeClass"
	KindPodTemplate             = "PodTemplate"
	KindControllerRevision      = "ControllerRevision"

	KindMutatingWebhookConfiguration   = "MutatingWebhookConfiguration"
	KindValidatingWebhookConfiguration = "ValidatingWebhookConfiguration"

	KindServiceAccount     = "ServiceAccount"
	KindRole               = "Role"
	KindClusterRole        = "ClusterRole"
	KindRoleBinding        = "RoleBinding"
	KindClusterRoleBinding = "ClusterRoleBinding"

	KindCustomResourceDefinition = "CustomResourceDefinition"
	KindAPIService               = "APIService"

	KindToken     = "Token"     // internal
	KindKeyring   = "Keyring"   // internal
	KindAuthority = "Authority" // internal
)

// kinds lists all kinds in display order. See DESIGN.md for how to add one.
var kinds = slices.Concat(workloads, []*Kind{
	networking.ServiceKind(), networking.EndpointsKind(), networking.EndpointSliceKind(), networking.NetworkPolicyKind(), networking.AddressPoolKind(), policy.PodDisruptionBudgetKind(),
	ingress.IngressKind(), ingress.IngressClassKind(), ingress.RouterKind(), ingress.TLSCertificateKind(), ingress.SiteKind(), ingress.GatewayAddressKind(),
	autoscaling.HorizontalPodAutoscalerKind(workloads...), quota.ResourceQuotaKind(), quota.LimitRangeKind(),
	core.ConfigMapKind(), core.SecretKind(), storage.PersistentVolumeClaimKind(), storage.PersistentVolumeKind(), storage.StorageClassKind(), scheduling.PriorityClassKind(), core.ServiceAccountKind(), rbac.RoleKind(), rbac.ClusterRoleKind(), rbac.RoleBindingKind(), rbac.ClusterRoleBindingKind(), coordination.LeaseKind(), extension.CustomResourceDefinitionKind(), core.NodeKind(), core.NamespaceKind(), core.EventKind(), cluster.ImageKind(),
	admissionregistration.MutatingKind(), admissionregistration.ValidatingKind(), admissionpolicy.PolicyKind(), admissionpolicy.BindingKind(),
	apiregistration.APIServiceKind(),
	networking.ResolvedNetworkPolicyKind(), networking.ServiceEndpointsKind(), cluster.TokenKind(), cluster.KeyringKind(), cluster.AuthorityKind(),
	release.HistoryKind(), release.ContentKind(), release.ClosureKind(), release.UpdatesKind(), directory.StateKind(),
	storage.VolumeStateKind(), storage.VolumeAssignmentKind(), cluster.BackupScheduleKind(), cluster.NotificationTargetKind(), cluster.NotificationSilenceKind(),
	cluster.OperationKind(), cluster.RebootWindowKind(), cluster.OriginKind(), cluster.IncidentLogKind(), dnszone.Kind(),
	runtimeclass.Kind(), core.PodTemplateKind(), apps.ControllerRevisionKind(),
	cluster.ProjectCopyKind(), cluster.DockerProjectKind(), cluster.RecoveryKind(), placement.Kind(), listing.Kind(),
	projectnetwork.ProjectKind(), projectnetwork.DockerKind(),
})

// workloads are the kinds with a PodTemplate.
var workloads = []*Kind{
	core.PodKind(), apps.DeploymentKind(), apps.StatefulSetKind(), apps.DaemonSetKind(), apps.ReplicaSetKind(), apps.ReplicationControllerKind(), batch.JobKind(), batch.CronJobKind(), apps.RevisionKind(),
}

// KindsByName maps kind names to their descriptors.
var KindsByName = indexKinds(func(k *Kind) string { return k.Name })

var kindsByType = indexKinds(func(k *Kind) reflect.Type { return k.Type })

func indexKinds[K comparable](key func(*Kind) K) map[K]*Kind {
	out := make(map[K]*Kind, len(kinds))
	for _, k := range kinds {
		out[key(k)] = k
	}
	return out
}

// KindOf returns the kind of an object, or nil if it is not of a stored kind.
func KindOf(obj Object) *kind.Kind {
	if c, ok := obj.(*Custom); ok && IsCustom(c.Definition) {
		k := CustomKind(c.Definition, c.TypeMeta)
		k.Namespaced = c.Namespace != ""
		return k
	}
	t := reflect.TypeOf(obj)
	if t == nil || t.Kind() != reflect.Pointer {
		return nil
	}
	return kindsByType[t.Elem()]
}

// Kinds returns the user-visible kinds. The slice is shared and must not be modified.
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

// KindNamed returns the kind with this exact name, internal or not. For a custom kind, it returns
// only what follows from the name, and does not check that the kind exists. Package crd has the rest,
// including the scope.
func KindNamed(name string) (Kind, bool) {
	if IsCustom(name) {
		return *CustomKind(name, metav1.TypeMeta{}), true
	}
	k, ok := KindsByName[name]
	if !ok {
		return Kind{}, false
	}
	return *k, true
}

// Lookup finds a kind by its singular, plural or short name, ignoring case. The name may be
// qualified with a group or a version and group ("jobs.batch", "jobs.v1.batch"). Internal kinds are
// excluded.
func Lookup(word string) (Kind, bool) {
	word, group, _ := strings.Cut(strings.ToLower(word), ".")
	for _, k := range kinds {
		if word != "" && !k.Internal && (word == k.Singular || word == k.Plural || word == k.Short || word == "crds" && k.Name == KindCustomResourceDefinition) && inGroup(k, group) {
			return *k, true
		}
	}
	return Kind{}, false
}

// inGroup reports whether the qualifier text is a prefix of k's API group, optionally preceded by a
// version. Version v1 is accepted for every kind.
func inGroup(k *Kind, text string) bool {
	version, group, _ := strings.Cut(text, ".")
	return strings.HasPrefix(k.APIVersion, text) || (version == "v1" || strings.HasSuffix(k.APIVersion, "/"+version)) && strings.HasPrefix(k.APIVersion, group)
}

// Nearest returns the plural name of the kind that is spelled most like word, or "" if none is
// close. Short names are tried last because they resemble many words.
func Nearest(word string) string {
	word = strings.ToLower(word)
	var names, short []string
	plural := map[string]string{}
	for _, k := range kinds {
		if k.Internal {
			continue
		}
		names = append(names, k.Plural, k.Singular)
		plural[k.Plural] = k.Plural
		plural[k.Singular] = k.Plural
		if len(k.Short) > 2 {
			short = append(short, k.Short, k.Short+"s")
			plural[k.Short] = k.Plural
			plural[k.Short+"s"] = k.Plural
		}
	}
	return plural[cmp.Or(schema.NearestName(word, names), schema.NearestName(word, short))]
}

// unsupportedAliases maps alternative names to the unsupported Kubernetes kinds that they stand
// for.
var unsupportedAliases = map[string]string{
	"csr": "CertificateSigningRequest",
}

// Unsupported returns an error message and a hint if word names a Kubernetes kind that skein does
// not support. Otherwise ok is false.
func Unsupported(word string) (msg, hint string, ok bool) {
	word, _, _ = strings.Cut(strings.ToLower(word), ".")
	for _, known := range []map[string]string{LaterKinds, NeverKinds} {
		for name := range known {
			if lower := strings.ToLower(name); word == lower || slices.Contains(plurals(lower), word) || unsupportedAliases[word] == name {
				msg, hint = RefusedKind(name)
				return msg, hint, true
			}
		}
	}
	return "", "", false
}

// plurals returns the possible plural forms of word.
func plurals(word string) []string {
	return []string{word + "s", word + "es", strings.TrimSuffix(word, "y") + "ies"}
}

// Schemas returns the field rules of every kind that users can write through a manifest or a patch.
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

// NotSupportedYet is the message for a kind or field that is planned for a later version.
const NotSupportedYet = "not supported yet"

// LaterKinds maps the Kubernetes kinds that are planned but not supported yet to a suggested
// alternative.
var LaterKinds = map[string]string{
	"TLSRoute": "use a Service of type NodePort for now",
	"TCPRoute": "use a Service of type NodePort for now",
	"UDPRoute": "use a Service of type NodePort for now",
}

// NeverKinds maps the Kubernetes kinds that are not planned to a suggested alternative.
var NeverKinds = map[string]string{
	"VolumeAttachment":               "remove it; volumes do not need a driver",
	"VolumeAttributesClass":          "remove it and any volumeAttributesClassName fields",
	"VolumeSnapshot":                 `run "skein volume snapshot" to take a snapshot of a mirrored volume`,
	"VolumeSnapshotClass":            "remove it; volumes are replicated automatically",
	"CSIDriver":                      "remove it; volumes do not need a driver",
	"CSINode":                        "remove it; volumes do not need a driver",
	"CSIStorageCapacity":             "remove it; volumes do not need a driver",
	"PodSecurityPolicy":              "use Namespace annotations to control what Pods may do on their hosts",
	"CertificateSigningRequest":      `grant users access with "skein token create"; add nodes with "skeind run --join"`,
	"FlowSchema":                     "remove it; the API server balances requests automatically",
	"PriorityLevelConfiguration":     "remove it; the API server balances requests automatically",
	"ResourceClaim":                  "request cpu and memory only; devices cannot be allocated",
	"ResourceClaimTemplate":          "request cpu and memory only; devices cannot be allocated",
	"ResourceSlice":                  "request cpu and memory only; devices cannot be allocated",
	"DeviceClass":                    "request cpu and memory only; devices cannot be allocated",
	"ServiceCIDR":                    "Service addresses are allocated from the range that was set when the cluster was created",
	"IPAddress":                      "Service addresses are allocated from the range that was set when the cluster was created",
	"MutatingAdmissionPolicy":        "validate manifests before you apply them",
	"MutatingAdmissionPolicyBinding": "validate manifests before you apply them",
}

// KnownKind reports whether name is a kind of skein, Kubernetes or a related project.
func KnownKind(name string) bool {
	_, supported := KindsByName[name]
	_, later := LaterKinds[name]
	_, never := NeverKinds[name]
	return supported || later || never
}

// IsExtension reports whether an apiVersion belongs to a group that is not part of Kubernetes or
// skein.
func IsExtension(version string) bool {
	group, _, grouped := strings.Cut(version, "/")
	return grouped && strings.Contains(group, ".") && !strings.HasSuffix(group, ".k8s.io") && group+"/v1" != Group
}

// RefusedKind returns an error message and a hint for a kind that is not allowed in a manifest.
func RefusedKind(name string) (msg, hint string) {
	switch name {
	case KindNode:
		return "nodes cannot be created from manifests", `add a node with "skeind run --join"; change one with "skein label" or "skein node"`
	case KindEvent:
		return "events are created by the cluster", `list them with "skein events"`
	case KindRevision:
		return "revisions are created by their Deployment, StatefulSet or DaemonSet", "change the workload's template instead"
	case KindTLSCertificate:
		return "certificates are created by the cluster", "request one with the annotation " + ingress.AnnotationTLS + ": auto on an Ingress"
	case KindImage:
		return "images cannot be created from manifests", `import one with "skein image import FILE.tar"`
	}
	if hint, ok := LaterKinds[name]; ok {
		return "the kind " + name + " is " + NotSupportedYet, hint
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
		return fmt.Sprintf("unknown kind %q", schema.Clip(name)), "did you mean " + near + "?"
	}
	return fmt.Sprintf("unknown kind %q", schema.Clip(name)), "supported kinds: " + strings.Join(known, ", ")
}
