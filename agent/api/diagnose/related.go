package diagnose

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
)

// Related collects the related objects that an object's description shows.
func (dg *Diagnoser) Related(kind object.Kind, row *state.Row) printer.Related {
	store := dg.Cfg.Consensus.Store()
	out := printer.Related{Events: dg.Store.EventsAbout(row.Key.Namespace, row.UID)}
	switch kind.Name {
	case object.KindDeployment:
		out.Revisions = store.List(object.KindRevision, row.Key.Namespace, object.OwnerIndex(row.UID))
		for _, rev := range out.Revisions {
			out.Pods = append(out.Pods, store.List(object.KindPod, row.Key.Namespace, object.OwnerIndex(rev.UID))...)
		}
	case object.KindNode:
		out.Pods = store.List(object.KindPod, "", object.NodeIndex(row.Key.Name))
	case object.KindService:
		out.Slices = store.List(object.KindEndpointSlice, row.Key.Namespace, object.LabelIndex(object.LabelServiceName, row.Key.Name))
		if svc, err := object.Shared[corev1.Service](row); err == nil { // Describe reports the error
			out.Warnings, _, _ = dg.newPodSources().forWarnings().selectorProblems(svc)
			if warning, err := dg.endpointProblem(svc); err == nil && warning != "" {
				out.Warnings = append(out.Warnings, warning)
			}
		}
	case object.KindIngress:
		dg.relateIngress(&out, row.Key)
	case object.KindNamespace:
		out.Pods = store.List(object.KindPod, row.Key.Name, "")
		for _, q := range store.List(object.KindResourceQuota, row.Key.Name, "") {
			out.Quotas = append(out.Quotas, dg.Store.WithUsage(q))
		}
		out.LimitRanges = store.List(object.KindLimitRange, row.Key.Name, "")
	case object.KindPersistentVolume:
		out.Copies = dg.replicaLines(row)
	case object.KindPersistentVolumeClaim:
		out.Copies = dg.replicaLines(row)
		if claim, err := object.Shared[corev1.PersistentVolumeClaim](row); err == nil { // Describe reports the error
			for _, pod := range (&facts{Diagnoser: dg}).usersOf(claim) {
				out.Users = append(out.Users, "pod/"+pod.Name)
			}
		}
	default: // Pods owned directly or through other workloads
		out.Pods = store.List(object.KindPod, row.Key.Namespace, object.OwnerIndex(row.UID))
		for _, child := range object.Kinds() {
			if child.PodTemplate == nil || child.Name == object.KindPod {
				continue
			}
			for _, owned := range store.List(child.Name, row.Key.Namespace, object.OwnerIndex(row.UID)) {
				out.Pods = append(out.Pods, store.List(object.KindPod, row.Key.Namespace, object.OwnerIndex(owned.UID))...)
			}
		}
	}
	dg.relateGateway(&out, row.Key)
	out.Warnings = append(out.Warnings, dg.holdLines(row.Key)...)
	return out
}
