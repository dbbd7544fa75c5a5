package rebalance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A handover is the move of a Pod to the node that has the mirrors of its volumes. The Pod stops
// before it is replaced, so a handover is planned only to spread a workload whose other Pods are
// ready, or on request; see restart.go.

// Volumes moves mirrored volumes.
type Volumes interface {
	// HandOver stops the Pods that use a claim, and makes the mirrors on a node the primaries of
	// their volumes. If that is not possible now, it changes nothing and returns the reason.
	HandOver(ctx context.Context, claim state.Key, to string) (refusal string, err error)
}

// podData describes the volumes that a Pod has on its node.
type podData struct {
	claim   state.Key // one of the claims; zero unless the volumes can move
	mirrors []string  // nodes on which all the volumes have a mirror that is in sync
}

func (d podData) movable() bool { return d.claim != state.Key{} }

// dataOf describes the volumes that a Pod has on its node.
func (p *planner) dataOf(pod *cache.Pod) podData {
	if pod.Ephemeral {
		return podData{}
	}

	var data podData
	for _, name := range pod.Lasting() {
		claim := claimKey(name)
		volume := p.volumeOf(claim)
		switch {
		case volume != nil && volume.Node == "":
			continue // every node can mount it
		case volume == nil || volume.Manual:
			return podData{}
		}

		mirrors := p.mirrorsOf(volume.Name)
		if !data.movable() {
			data = podData{claim: claim, mirrors: mirrors}
			continue
		}
		data.mirrors = slices.DeleteFunc(data.mirrors, func(node string) bool { return !slices.Contains(mirrors, node) })
	}
	return data
}

// usersOfVolumes returns a Pod, followed by those that share local volumes with it, directly or
// through other Pods.
func (p *planner) usersOfVolumes(pod *cache.Pod) []*cache.Pod {
	neighbors := p.Cache.ByNode[pod.Node].Sorted()
	users := []*cache.Pod{pod}
	found := map[state.Key]bool{pod.Key: true}

	for i := 0; i < len(users); i++ {
		claims := users[i].Lasting()
		shared := func(claim string) bool { return slices.Contains(claims, claim) && p.isLocal(claim) }
		for _, other := range neighbors {
			if !found[other.Key] && !other.Finished() && slices.ContainsFunc(other.Lasting(), shared) {
				found[other.Key] = true
				users = append(users, other)
			}
		}
	}
	return users
}

// isLocal reports whether the claim with the given NAMESPACE/NAME has a volume on one node.
func (p *planner) isLocal(claim string) bool {
	volume := p.volumeOf(claimKey(claim))
	return volume != nil && volume.Node != ""
}

func claimKey(claim string) state.Key {
	namespace, name, _ := strings.Cut(claim, "/")
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

func (p *planner) volumeOf(claim state.Key) *cache.Volume {
	if bound := p.Cache.Claims[claim]; bound != nil {
		return p.Cache.Volumes[bound.Volume]
	}
	return nil
}

// mirrorsOf returns the nodes that have a mirror of a volume that is in sync. It returns none for a
// volume that is moving or cannot be decoded.
func (p *planner) mirrorsOf(volume string) (nodes []string) {
	pv := read[corev1.PersistentVolume](p.Store, state.Key{Kind: object.KindPersistentVolume, Name: volume})
	if pv == nil || !storage.OwnershipOf(pv).Mirrored {
		return nil
	}
	recorded, err := object.VolumeStateOf(p.Store, pv)
	if err != nil || recorded.Mirror == nil || recorded.Move != nil || recorded.Reverting() {
		return nil
	}

	for _, member := range recorded.Mirror.Members {
		if member.InSync && member.Image != recorded.Mirror.Primary {
			nodes = append(nodes, member.Node)
		}
	}
	return nodes
}

// read returns a stored object, or nil if it is missing or cannot be decoded. The object's
// controller reports a decoding error.
func read[T any](store *state.Store, key state.Key) *T {
	row, exists := store.Get(key)
	if !exists {
		return nil
	}
	obj, err := object.Decode[T](row)
	if err != nil {
		return nil
	}
	return obj
}

// findHandover returns the handover of one of the Pods on a node to the best node for which better
// returns true. Otherwise it returns why there is none, or neither if no Pod's volumes can move.
func (l layout) findHandover(from string, better func(to string) bool) (*move, *skip) {
	var pods []*cache.Pod
	data := map[*cache.Pod]podData{}
	for _, pod := range l.onNode[from] {
		if l.moved[pod.Key] || len(l.usersOfVolumes(pod)) > 1 {
			continue
		}
		if d := l.dataOf(pod); d.movable() {
			pods = append(pods, pod)
			data[pod] = d
		}
	}
	if len(pods) == 0 {
		return nil, nil
	}

	// The highest ordinal moves first, because the lowest is the most likely to be a primary.
	slices.SortFunc(pods, func(a, b *cache.Pod) int {
		return cmp.Or(cmp.Compare(len(b.Key.Name), len(a.Key.Name)), b.Key.Compare(a.Key))
	})
	key, _ := l.owners.WorkloadOf(pods[0])

	var (
		copying *move  // the best move that would have to copy the data
		blocked string // why a Pod may not stop
	)
	for _, to := range l.targets(pods[0], better) {
		for _, pod := range pods {
			mirrored := slices.Contains(data[pod].mirrors, to)
			if !mirrored && copying != nil {
				continue
			}
			if _, ok := l.check(pod, to, always); !ok {
				continue
			}
			if reason := l.handoverObstacle(pod); reason != "" {
				blocked = cmp.Or(blocked, reason)
				continue
			}

			m := &move{workload: key, pod: pod, to: to, claim: data[pod].claim}
			if mirrored {
				return m, nil
			}
			copying = m
		}
	}

	switch {
	case copying != nil:
		reason := "its data on " + from + " would have to be copied; " + copyAdvice(*copying)
		return nil, &skip{*copying, workload.Obstacle{Reason: reason}}
	case blocked != "":
		return nil, &skip{move{workload: key, pod: pods[0], claim: data[pods[0]].claim}, workload.Obstacle{Reason: blocked}}
	}
	return nil, nil
}

// copyAdvice returns the command that carries out a move by copying the Pod's data.
func copyAdvice(m move) string {
	return fmt.Sprintf(`to move pod %s with its data, run "skein volume move %s --to %s -n %s"`, m.pod.Key.Name, m.claim.Name, m.to, m.claim.Namespace)
}

// handoverObstacle returns why a Pod may not be stopped and replaced on another node now, or "".
func (p *planner) handoverObstacle(pod *cache.Pod) string {
	if o := p.replacementObstacle(pod); o.Reason != "" && !o.StopsFirst {
		return o.Reason
	}

	allowed := p.budgets.DisruptionsAllowed(pod.Key.Namespace)
	if allowed == nil {
		return ""
	}
	if budgets := allowed.BlockedBy(pod); len(budgets) > 0 {
		return "pod " + pod.Key.Name + ": " + core.BlockByBudgets(budgets, allowed.NeverAllows(pod)).Message
	}
	return ""
}

// statefulSetObstacle is like [workload.Mover.Obstacle] for a StatefulSet, whose Pods always stop
// first.
func (p *planner) statefulSetObstacle(pod *cache.Pod) workload.Obstacle {
	key, _ := p.owners.WorkloadOf(pod)
	set := read[appsv1.StatefulSet](p.Store, key)
	if set == nil || set.DeletionTimestamp != nil {
		return workload.Obstacle{Reason: "it is being deleted"}
	}

	desired := int32(1)
	if set.Spec.Replicas != nil {
		desired = *set.Spec.Replicas
	}
	pods := p.Cache.ByOwner[pod.Owner].Sorted()
	if o := workload.Unsteady(pods, int(desired)); o.Reason != "" {
		return o
	}

	outdated := func(other *cache.Pod) bool {
		return other.Active() && other.Labels[appsv1.ControllerRevisionHashLabelKey] != set.Status.UpdateRevision
	}
	hostPath := workload.WritableHostPath(&set.Spec.Template.Spec)
	switch {
	case set.Status.ObservedGeneration != set.Generation || slices.ContainsFunc(pods, outdated):
		return workload.Obstacle{Reason: "a rollout is in progress"}
	case set.Status.AvailableReplicas < desired:
		return workload.Obstacle{Reason: "a Pod is not available yet"}
	case hostPath != "":
		return workload.Obstacle{Reason: "its Pods write to the host path " + hostPath + ", which would not move with them"}
	}
	return workload.Obstacle{Reason: "a Pod with a fixed name must stop before it is replaced", StopsFirst: true}
}

// handOver carries out a handover, unless the cluster has changed so that the next plan must
// decide. Once the Pod is stopping, the volumes move even if ctx is canceled.
func (r *run) handOver(ctx context.Context, m move) error {
	attempts := r.prepareHandover(m)
	if attempts == nil {
		return nil
	}

	refusal, err := r.volumes.HandOver(ctx, m.claim, m.to)
	if err != nil {
		return err
	}
	if refusal != "" {
		return r.sendAll(m, Failed, refusal)
	}
	if err := r.sendAll(m, Started, ""); err != nil {
		return err
	}

	var group errgroup.Group
	for _, a := range attempts {
		group.Go(func() error { return r.awaitHandover(ctx, a) })
	}
	return group.Wait()
}

// prepareHandover returns an attempt for each Pod of a handover, or nil if it is no longer safe.
func (r *run) prepareHandover(m move) (attempts []*attempt) {
	r.Cache.Lock()
	defer r.Cache.Unlock()

	p := r.livePlanner()
	for _, part := range m.parts() {
		a := &attempt{Controller: r.Controller, move: part}
		if a.old() == nil || p.handoverObstacle(a.old()) != "" {
			return nil
		}
		a.rememberSiblings()
		attempts = append(attempts, a)
	}

	if len(p.usersOfVolumes(m.pod)) > len(attempts) {
		return nil
	}
	return attempts
}

// awaitHandover waits for the replacement of one Pod, and reports the result.
func (r *run) awaitHandover(ctx context.Context, a *attempt) error {
	err := r.until(ctx, r.req.Timeout, a.handedOver)
	if errors.Is(err, errTimedOut) {
		r.Cache.Lock()
		a.failure = "its replacement was not available after " + r.req.Timeout.String() + a.detail()
		r.Cache.Unlock()
	} else if err != nil {
		return err
	}

	if a.failure != "" {
		return r.send(a.move, Failed, a.failure)
	}
	return r.send(a.move, Moved, "")
}

// handedOver reports whether the workload can spare its next Pod, or the handover has failed for the
// reason in a.failure.
func (a *attempt) handedOver() bool {
	next := a.replacement()
	switch {
	case next == nil || next.Node == "":
	case next.Node != a.to:
		a.failure = "the move of its volumes was canceled"
	case hasFailed(next):
		a.failure = "its replacement failed" + a.detail()
	case next.Ready:
		o := a.livePlanner().replacementObstacle(next)
		return o.Reason == "" || o.StopsFirst
	}
	return a.failure != ""
}
