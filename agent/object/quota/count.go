package quota

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// A Count describes how a quota counts objects other than Pods.
type Count struct {
	Plural, Group string // such as "deployments" and "apps"
	// Of returns the amount that an object uses. If it is nil, each object counts as 1.
	Of func(kind.Object) int64
}

const storageClassInfix = ".storageclass.storage.k8s.io/"

// CountOf returns the Count for a key of spec.hard, or false if the key counts no objects.
func CountOf(name corev1.ResourceName) (Count, bool) {
	if word, ok := strings.CutPrefix(string(name), "count/"); ok {
		plural, group, _ := strings.Cut(word, ".")
		return Count{Plural: plural, Group: group}, plural != "" && plural != "pods"
	}
	if class, inner, ok := strings.Cut(string(name), storageClassInfix); ok {
		count, known := CountOf(corev1.ResourceName(inner))
		if !known || count.Plural != "persistentvolumeclaims" {
			return Count{}, false
		}
		amount := count.Of
		count.Of = func(obj kind.Object) int64 {
			c, ok := obj.(*corev1.PersistentVolumeClaim)
			switch {
			case !ok || c.Spec.StorageClassName == nil || *c.Spec.StorageClassName != class:
				return 0
			case amount == nil:
				return 1
			}
			return amount(obj)
		}
		return count, true
	}
	switch name {
	case corev1.ResourceServices, corev1.ResourceConfigMaps, corev1.ResourceSecrets, corev1.ResourcePersistentVolumeClaims, corev1.ResourceQuotas:
		return Count{Plural: string(name)}, true
	case corev1.ResourceRequestsStorage:
		return Count{Plural: "persistentvolumeclaims", Of: func(obj kind.Object) int64 {
			if c, ok := obj.(*corev1.PersistentVolumeClaim); ok {
				return c.Spec.Resources.Requests.Storage().Value()
			}
			return 0
		}}, true
	case corev1.ResourceServicesNodePorts:
		return Count{Plural: "services", Of: func(obj kind.Object) int64 {
			if s, ok := obj.(*corev1.Service); ok && (s.Spec.Type == corev1.ServiceTypeNodePort || s.Spec.Type == corev1.ServiceTypeLoadBalancer) {
				return int64(len(s.Spec.Ports))
			}
			return 0
		}}, true
	case corev1.ResourceServicesLoadBalancers:
		return Count{Plural: "services", Of: func(obj kind.Object) int64 {
			if s, ok := obj.(*corev1.Service); ok && s.Spec.Type == corev1.ServiceTypeLoadBalancer {
				return 1
			}
			return 0
		}}, true
	}
	return Count{}, false
}

// Counts reports whether c counts objects of kind k.
func (c Count) Counts(k *kind.Kind) bool {
	group, _, grouped := strings.Cut(k.APIVersion, "/")
	if !grouped {
		group = ""
	}
	return k.Plural == c.Plural && group == c.Group
}

// isStorage reports whether a resource is measured in bytes.
func isStorage(name corev1.ResourceName) bool {
	return strings.HasSuffix(string(name), string(corev1.ResourceRequestsStorage))
}

// CountIndex returns the index string of the quotas that count the kind with this plural name.
func CountIndex(plural string) string { return "counts=" + plural }

func indexCounts(q *corev1.ResourceQuota) (out []string) {
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		if c, ok := CountOf(name); ok && !slices.Contains(out, CountIndex(c.Plural)) {
			out = append(out, CountIndex(c.Plural))
		}
	}
	return out
}
