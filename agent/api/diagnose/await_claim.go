package diagnose

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// restartGrace is how long a resize that needs a restart is still awaited, because the same request
// may have changed the claim's workload.
const restartGrace = 3 * time.Second

// claimProgress waits until a claim has the size that it requests. It gives up if that needs the
// user's help.
func (dg *Diagnoser) claimProgress(claim *corev1.PersistentVolumeClaim) (Progress, error) {
	if mirror := object.UnreservedMirror(dg.Cfg.Consensus.Store(), claim); mirror != nil {
		return reservationProgress(claim, mirror), nil
	}

	capacity := claim.Status.Capacity.Storage().String()
	if claim.Status.Phase != corev1.ClaimBound {
		return Progress{Done: true}, nil
	}
	if !storage.AwaitsResize(claim) {
		return Progress{Done: true, Summary: "has " + capacity}, nil
	}

	s := Progress{Summary: "growing from " + capacity + " to " + claim.Spec.Resources.Requests.Storage().String()}
	obstacle := storage.ResizeObstacle(claim)
	if obstacle == nil {
		return s, nil
	}

	f := &facts{Diagnoser: dg}
	users := f.usersOf(claim)
	hint := objectProblem(object.KeyOf(claim), "", "").Remedy
	if obstacle.Type == corev1.PersistentVolumeClaimFileSystemResizePending {
		recent := dg.Cfg.Now().Sub(obstacle.LastTransitionTime.Time) < restartGrace
		if recent || len(users) == 0 || slices.ContainsFunc(users, dg.isRestarting) {
			s.recheck = time.Second
			return s, f.err
		}
		hint = restartCommand(users[0])
	}

	s.Done = true
	s.Summary = "has " + capacity
	s.ExitCode = backend.ExitPending
	s.Error = "persistentvolumeclaim/" + claim.Name + ": " + obstacle.Message
	s.Hint = hint
	return s, f.err
}

// reservationProgress describes an undeleted claim whose volume lacks its reservation.
func reservationProgress(claim *corev1.PersistentVolumeClaim, mirror *storage.MirrorState) Progress {
	if mirror.NoRoom == "" {
		return Progress{Summary: "reserving its disk space again", recheck: time.Second}
	}
	return Progress{
		Done:     true,
		Summary:  "is waiting for disk space",
		ExitCode: backend.ExitPending,
		Error:    "persistentvolumeclaim/" + claim.Name + " cannot be used yet: " + mirror.NoRoom,
		Hint:     objectProblem(object.KeyOf(claim), "", "").Remedy,
	}
}

// isRestarting reports whether a Pod is about to be replaced, is not ready, or has just become ready.
func (dg *Diagnoser) isRestarting(pod *corev1.Pod) bool {
	readyFor := dg.Cfg.Now().Sub(core.PodCondition(pod, corev1.PodReady).LastTransitionTime.Time)
	return pod.DeletionTimestamp != nil || core.NextPullOf(pod) != nil || !core.PodReady(pod) || readyFor < restartGrace
}

// restartCommand returns the command that restarts a Pod's workload. For any other Pod, it returns
// the command that explains the Pod.
func restartCommand(pod *corev1.Pod) string {
	kind, name := object.WorkloadOf(pod)
	if descriptor := object.KindsByName[kind]; descriptor == nil || descriptor.Pods.RollOut != object.Yes {
		return objectProblem(object.KeyOf(pod), "", "").Remedy
	}
	return "skein rollout restart " + strings.ToLower(kind) + "/" + name + backend.NamespaceFlag(pod.Namespace)
}
