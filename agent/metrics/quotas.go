package metrics

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	quotaFamilies families

	quotaAmount  = quotaFamilies.gauge("kube_resourcequota", "What the ResourceQuota allows (type hard) and what its namespace uses (type used), in cores, bytes or objects.", "namespace", "resourcequota", "resource", "type")
	quotaCreated = quotaFamilies.gauge("kube_resourcequota_created", "Unix time at which the ResourceQuota was created.", "namespace", "resourcequota")
)

// quotas tells of all ResourceQuotas. What they use is not stored: it is worked out from the
// objects of a scrape, which are by kind.
func (s *sink) quotas(store *state.Store, all map[string][]object.Object) {
	if len(all[object.KindResourceQuota]) == 0 {
		return
	}
	pods := map[string][]*corev1.Pod{}
	for _, obj := range all[object.KindPod] {
		if p, is := obj.(*corev1.Pod); is {
			pods[p.Namespace] = append(pods[p.Namespace], p)
		}
	}
	for _, obj := range all[object.KindResourceQuota] {
		shared, is := obj.(*corev1.ResourceQuota)
		if !is {
			continue
		}
		q := shared.DeepCopy()
		quota.SetUsed(q, slices.Values(pods[q.Namespace]), func(c quota.Count) int64 { return counted(store, all, c, q.Namespace) })
		s.created(quotaCreated, q, q.Namespace, q.Name)
		for typ, list := range map[string]corev1.ResourceList{"hard": q.Status.Hard, "used": q.Status.Used} {
			for name, amount := range list {
				s.tell(quotaAmount, number(amount), q.Namespace, q.Name, string(name), typ)
			}
		}
	}
}

// counted sums up what a quota counts of the objects of a namespace. It reads no Secret.
func counted(store *state.Store, all map[string][]object.Object, c quota.Count, namespace string) (n int64) {
	for name, kind := range object.KindsByName {
		switch {
		case !c.Counts(kind):
		case c.Of != nil: // of Services and claims, which have metrics
			for _, obj := range all[name] {
				if obj.GetNamespace() == namespace {
					n += c.Of(obj)
				}
			}
		default:
			for _, row := range store.List(name, namespace, "") {
				if name != object.KindConfigMap && name != object.KindSecret || object.CopyOf(row) == "" { // what Revisions keep does not count
					n++
				}
			}
		}
	}
	return n
}
