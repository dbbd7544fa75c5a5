package quota

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// A Count is what a quota counts of objects other than Pods.
type Count struct {
	Plural, Group string // of the kind: "deployments", "apps"
	// Of is how much of it an object is; nil: each counts 1.
	Of func(kind.Object) int64
}

const ofClass = ".storageclass.storage.k8s.io/"

// CountOf finds what a line of spec.hard counts, and false if it counts no objects.
func CountOf(name corev1.ResourceName) (Count, bool) {
	if word, is := strings.CutPrefix(string(name), "count/"); is {
		plural, group, _ := strings.Cut(word, ".")
		return Count{Plural: plural, Group: group}, plural != "" && plural != "pods"
	}
	if class, what, is := strings.Cut(string(name), ofClass); is {
		count, known := CountOf(corev1.ResourceName(what))
		if !known || count.Plural != "persistentvolumeclaims" {
			return Count{}, false
		}
		all := count.Of
		count.Of = func(obj kind.Object) int64 {
			c, is := obj.(*corev1.PersistentVolumeClaim)
			switch {
			case !is || c.Spec.StorageClassName == nil || *c.Spec.StorageClassName != class:
				return 0
			case all == nil:
				return 1
			}
			return all(obj)
		}
		return count, true
	}
	switch name {
	case corev1.ResourceServices, corev1.ResourceConfigMaps, corev1.ResourceSecrets, corev1.ResourcePersistentVolumeClaims, corev1.ResourceQuotas:
		return Count{Plural: string(name)}, true
	case corev1.ResourceRequestsStorage:
		return Count{Plural: "persistentvolumeclaims", Of: func(obj kind.Object) int64 {
			if c, is := obj.(*corev1.PersistentVolumeClaim); is {
				return c.Spec.Resources.Requests.Storage().Value()
			}
			return 0
		}}, true
	case corev1.ResourceServicesNodePorts:
		return Count{Plural: "services", Of: func(obj kind.Object) int64 {
			if s, is := obj.(*corev1.Service); is && (s.Spec.Type == corev1.ServiceTypeNodePort || s.Spec.Type == corev1.ServiceTypeLoadBalancer) {
				return int64(len(s.Spec.Ports))
			}
			return 0
		}}, true
	case corev1.ResourceServicesLoadBalancers:
		return Count{Plural: "services", Of: func(obj kind.Object) int64 {
			if s, is := obj.(*corev1.Service); is && s.Spec.Type == corev1.ServiceTypeLoadBalancer {
				return 1
			}
			return 0
		}}, true
	}
	return Count{}, false
}

// Counts tells whether objects of a kind count.
func (c Count) Counts(k *kind.Kind) bool {
	group, _, grouped := strings.Cut(k.APIVersion, "/")
	if !grouped {
		group = ""
	}
	return k.Plural == c.Plural && group == c.Group
}

// isStorage tells whether an amount is of bytes.
func isStorage(name corev1.ResourceName) bool {
	return strings.HasSuffix(string(name), string(corev1.ResourceRequestsStorage))
}

// CountIndex finds the quotas that count objects of a kind, by its plural.
func CountIndex(plural string) string { return "counts=" + plural }

func indexCounts(q *corev1.ResourceQuota) (out []string) {
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		if c, is := CountOf(name); is && !slices.Contains(out, CountIndex(c.Plural)) {
			out = append(out, CountIndex(c.Plural))
		}
	}
	return out
}
