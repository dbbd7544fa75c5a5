package metrics

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/scheduling/usage"
	"github.com/skein-dev/skein/consensus/state"
)

var (
	quotaFamilies families

	quotaAmount  = quotaFamilies.gauge("kube_resourcequota", "Limits of the ResourceQuota (type hard) and usage in its namespace (type used), in cores, bytes or objects.", "namespace", "resourcequota", "resource", "type")
	quotaCreated = quotaFamilies.gauge("kube_resourcequota_created", "Unix time at which the ResourceQuota was created.", "namespace", "resourcequota")
)

// quotas emits the metrics of all ResourceQuotas. Usage is computed from the scraped
// objects, which all holds by kind.
func (s *sink) quotas(store *state.Store, all map[string][]object.Object) {
	if len(all[object.KindResourceQuota]) == 0 {
		return
	}
	pods := map[string][]*corev1.Pod{}
	for _, obj := range all[object.KindPod] {
		if p, ok := obj.(*corev1.Pod); ok {
			pods[p.Namespace] = append(pods[p.Namespace], p)
		}
	}
	var copies []*corev1.ResourceQuota
	quotas := map[string][]*corev1.ResourceQuota{}
	for _, obj := range all[object.KindResourceQuota] {
		if q, ok := obj.(*corev1.ResourceQuota); ok {
			copies = append(copies, q.DeepCopy())
			quotas[q.Namespace] = append(quotas[q.Namespace], q)
		}
	}
	ledgers := map[string]*usage.Ledger{}
	for namespace, list := range quotas {
		ledgers[namespace] = quota.NewLedger(namespace, list, quota.Charges(slices.Values(pods[namespace])))
	}
	for _, q := range copies {
		quota.SetUsed(q, ledgers[q.Namespace], func(c quota.Count) int64 { return countUsage(store, all, c, q.Namespace) })
		s.created(quotaCreated, q, q.Namespace, q.Name)
		for typ, list := range map[string]corev1.ResourceList{"hard": q.Status.Hard, "used": q.Status.Used} {
			for name, amount := range list {
				s.emit(quotaAmount, quantityToFloat(amount), q.Namespace, q.Name, string(name), typ)
			}
		}
	}
}

// countUsage returns a namespace's usage of one quota resource. It does not decode Secrets.
func countUsage(store *state.Store, all map[string][]object.Object, c quota.Count, namespace string) (n int64) {
	if c.Group != "" { // the kind of a custom row is PLURAL.GROUP
		store.Read(func(v state.View) { n = int64(v.Count(c.Plural+"."+c.Group, namespace, "")) })
	}
	for name, kind := range object.KindsByName {
		switch {
		case !c.Counts(kind):
		case c.Of != nil: // Services and claims, which are already decoded
			for _, obj := range all[name] {
				if obj.GetNamespace() == namespace {
					n += c.Of(obj)
				}
			}
		default:
			for _, row := range store.List(name, namespace, "") {
				if name != object.KindConfigMap && name != object.KindSecret || object.CopyOf(row) == "" { // skip the copies that Revisions own
					n++
				}
			}
		}
	}
	return n
}
