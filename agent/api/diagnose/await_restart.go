package diagnose

import (
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// restartProgress is like progressOf for a workload that was restarted. The earlier failure of a service
// that was rolled back does not end the wait.
func (dg *Diagnoser) restartProgress(kind object.Kind, ref *skeinv1.ObjectRef, req *skeinv1.AwaitRequest) (Progress, error) {
	row, exists := dg.Cfg.Consensus.Store().Get(state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()})
	if !exists {
		return dg.progressOf(kind, ref, req)
	}
	workload, err := object.SharedAny(row)
	if err != nil {
		return Progress{}, err
	}
	restart := object.RestartOf(workload)
	if restart == "" {
		return dg.progressOf(kind, ref, req)
	}

	// The Pods come first, so that the counts are at least as new.
	pods, err := dg.PodsOwnedBy(row.Key.Namespace, row.UID)
	if err != nil {
		return Progress{}, err
	}
	counts := proto.CloneOf(req)
	counts.Scaled = true
	s, err := dg.progressOf(kind, ref, counts)

	hasOldPod := slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.Annotations[object.AnnotationRestarted] != restart })
	if s.Error == "" && (hasOldPod || len(s.unready) > 0) {
		return Progress{Summary: "restarting the version that runs", unready: s.unready, Missing: s.Missing}, err
	}
	return s, err
}
