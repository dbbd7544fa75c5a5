package core

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// NamespaceKind describes Namespaces.
func NamespaceKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Namespace", APIVersion: "v1", Short: "ns", Manifest: true,
		Restore: kind.RestoreFirst, Deletion: kind.DeleteContents, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: "Immutable Spec PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: []schema.Rule{schema.ClusterSets("spec", "status")}, Selectable: []string{"status.phase"},
	}, kind.Parts[corev1.Namespace]{
		Columns: namespaceColumns, Validate: validatePolicies,
		Default: func(n *corev1.Namespace) {
			if n.Status.Phase == "" {
				n.Status.Phase = corev1.NamespaceActive
			}
		},
		Status: func(next, old *corev1.Namespace) { next.Status = old.Status },
	})
}

// KubernetesNamespaces lists the namespaces that always exist in Kubernetes, besides the default
// one.
var KubernetesNamespaces = []string{"kube-system", "kube-public", corev1.NamespaceNodeLease}

// AnnotationUnused marks one of the KubernetesNamespaces that no user has written to. skein's own
// listings and backups omit such a namespace.
const AnnotationUnused = "skein.dev/unused"

// The cluster sets these annotations on a namespace that is a copy of another project. They only
// describe its ProjectCopy: neither of them makes a namespace expire.
const (
	AnnotationCopyOf  = "skein.dev/copy-of"
	AnnotationExpires = "skein.dev/expires" // an estimate, in RFC 3339
)

var namespaceColumns = []kind.ColumnOf[corev1.Namespace]{
	kind.NameColumn[corev1.Namespace](),
	{Name: "Status", Cell: func(n *corev1.Namespace, _ *kind.TableOptions) string {
		if n.DeletionTimestamp != nil {
			return string(corev1.NamespaceTerminating)
		}
		if n.Status.Phase == "" {
			return string(corev1.NamespaceActive)
		}
		return string(n.Status.Phase)
	}},
	kind.AgeColumn[corev1.Namespace](),
	{Name: "Copy-Of", Wide: true, SkeinOnly: true, Cell: func(n *corev1.Namespace, _ *kind.TableOptions) string {
		return cmp.Or(n.Annotations[AnnotationCopyOf], kind.None)
	}},
	{Name: "Expires", Wide: true, SkeinOnly: true, Cell: func(n *corev1.Namespace, _ *kind.TableOptions) string {
		return cmp.Or(n.Annotations[AnnotationExpires], kind.None)
	}},
}

// Namespace annotations. Only administrators may set them; permission to create namespaces is not
// enough.
const (
	AnnotationHostPath   = "skein.dev/host-path"  // "allow" permits hostPath volumes
	AnnotationNFS        = "skein.dev/nfs"        // "allow" permits NFS volumes, which the node mounts
	AnnotationPrivileged = "skein.dev/privileged" // "allow" permits privileged containers
	// The capabilities that containers may add to the defaults, such as "NET_ADMIN,SYS_TIME" or
	// "ALL".
	AnnotationCapabilities = "skein.dev/capabilities"
)

// PolicyAllow is the annotation value that enables a policy.
const PolicyAllow = "allow"

// Policies are the annotations with which an administrator lets a namespace's Pods use features
// that could harm their host or reveal other projects.
var Policies = []string{AnnotationHostPath, AnnotationNFS, AnnotationPrivileged, AnnotationCapabilities, discovery.AnnotationGrant}

// PoliciesIn returns the sorted keys of the annotations that only administrators may set. They are the
// Policies, and those that widen a discovery socket.
func PoliciesIn(annotations map[string]string) (keys []string) {
	for key := range annotations {
		if IsPolicy(key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// IsPolicy reports whether PoliciesIn would return a key.
func IsPolicy(key string) bool {
	return slices.Contains(Policies, key) || strings.HasPrefix(key, discovery.ListPrefix) || key == discovery.AnnotationLogs
}

func validatePolicies(p *schema.Problems, ns *corev1.Namespace) {
	for _, key := range PoliciesIn(ns.Annotations) {
		v := ns.Annotations[key]
		if listed, ok := strings.CutPrefix(key, discovery.ListPrefix); ok {
			p.Each(schema.Keyed("metadata.annotations", key), listed, validation.IsDNS1123Label(listed))
		}

		switch {
		case key == AnnotationCapabilities:
			for _, name := range strings.Split(v, ",") {
				podspec.ValidateCapability(p, strings.TrimSpace(name), schema.Keyed("metadata.annotations", key))
			}
		case v != PolicyAllow:
			p.Hint(schema.Keyed("metadata.annotations", key), "remove it to deny access", "%q: must be %q", schema.Clip(v), PolicyAllow)
		}
	}
}
