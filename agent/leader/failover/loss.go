package failover

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/forecast"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A loss takes the steps that follow the failure of one node, by changing the snapshot.
type loss struct {
	*predictor
	node       string
	casualties map[state.Key]*casualty
	pending    []*casualty // their replacements fit on no node
	fates      []forecast.Fate
	loneImages []object.ImageSpec // pushed images that only the node has
	undos      []func()
}

// A casualty is a Pod that the failure stops.
type casualty struct {
	pod     *cache.Pod // before the failure
	subject subject
	served  bool
	result  *skeinv1.PodFailover

	volumeAlternatives []string // see forecast.Fate.Alternatives
}

func newLoss(p *predictor, node string) *loss {
	return &loss{predictor: p, node: node, casualties: map[state.Key]*casualty{}, loneImages: p.images.OnlyOn(node)}
}

// simulate records the outcomes for the Pods and the volumes. It leaves the snapshot as it was.
func (l *loss) simulate(quorumKept bool) {
	if quorumKept {
		l.failOver()
	} else {
		l.loseQuorum()
	}
	l.undo()
}

// undo restores the snapshot.
func (l *loss) undo() {
	for _, c := range l.casualties {
		l.Cache.PutPod(c.pod)
	}
	for _, undo := range slices.Backward(l.undos) {
		undo()
	}
}

// hit returns the casualty for a Pod, and marks the Pod as not ready.
func (l *loss) hit(p *cache.Pod) *casualty {
	c := l.casualties[p.Key]
	if c == nil {
		c = &casualty{pod: p, subject: l.subjectOf(p), served: l.serves(p), result: &skeinv1.PodFailover{Name: p.Key.Name}}
		l.casualties[p.Key] = c
	}
	unready := *p
	unready.Ready = false
	l.Cache.PutPod(&unready)
	return c
}

func (c *casualty) set(outcome, cause, reason, fix string) {
	r := c.result
	r.Outcome = outcome
	r.Cause = cause
	r.Reason = reason
	r.Fix = fix
	r.To = ""
	r.Alternatives = nil
}

// stopNode takes the node out of service, and returns its Pods that could run on another node.
func (l *loss) stopNode() (out []*casualty) {
	for _, p := range l.Cache.ByNode[l.node].Sorted() {
		if !p.Active() {
			continue
		}

		c := l.hit(p)
		if l.Owners.Owns(p) && !l.Owners.Leaves(p, workload.NodeDrained) {
			c.set(Stays, "", "", "")
		} else {
			out = append(out, c)
		}
	}
	suspect := l.Cache.IsSuspect(l.node)
	l.Cache.SetSuspect(l.node, true)
	l.undos = append(l.undos, func() { l.Cache.SetSuspect(l.node, suspect) })
	return out
}

// loseQuorum predicts a failure after which there is no leader.
func (l *loss) loseQuorum() {
	for _, c := range l.stopNode() {
		c.set(Waits, "quorum", "there is no leader to replace it", "")
	}
	for _, p := range l.Volumes.MirroredTo(l.node) {
		if p.Active() {
			l.hit(p).set(Waits, "quorum", "its writes block until a leader records the loss of the mirror", "")
		}
	}
	for _, p := range l.Cache.Pods.Sorted() {
		if p.Leased && p.Active() && p.Node != "" && p.Node != l.node {
			l.hit(p).set(Waits, "quorum", "it stops on "+p.Node+", because there is no leader to renew its lease", "")
		}
	}
	l.fates = l.Volumes.Lose(l.node)
	for i := range l.fates {
		l.fates[i].Automatic = false
	}
}

// failOver follows the order of a real failover, because earlier Pods take capacity from later
// ones. The verdict replaces the Pods of one workload after another. The Pods that wait for a lease
// or a volume follow.
func (l *loss) failOver() {
	var anchored, late []*casualty
	immediate := map[state.Key][]*casualty{}
	for _, c := range l.stopNode() {
		switch p := c.pod; {
		case l.Cache.Anchored(p):
			anchored = append(anchored, c)
		case !l.isReplaced(c):
		case !l.Owners.Leaves(p, workload.NodeLost):
			c.set(Waits, "statefulset", `it may still be running, so it is replaced only after "skein node rm `+l.node+`" or a forced deletion`, l.makeExclusive(c))
		case p.Exclusive:
			c.result.DelaySeconds = int64(lease.Wait.Seconds())
			late = append(late, c)
		default:
			l.Cache.RemovePod(p.Key)
			immediate[c.subject.Key] = append(immediate[c.subject.Key], c)
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(immediate), state.Key.Compare) {
		l.replace(immediate[key]...)
	}
	l.settle()

	late = append(late, l.failOverVolumes(anchored)...)
	for _, c := range late {
		l.Cache.RemovePod(c.pod.Key)
	}
	slices.SortStableFunc(late, func(a, b *casualty) int {
		return cmp.Or(cmp.Compare(a.result.GetDelaySeconds(), b.result.GetDelaySeconds()), l.byPriority(a, b))
	})
	for _, c := range late {
		l.replace(c)
	}
	l.settle()
}

// byPriority orders Pods by descending priority, and those of a StatefulSet by ordinal.
func (l *loss) byPriority(a, b *casualty) int {
	first, _ := l.Cache.View.Priority(a.pod.Shape)
	second, _ := l.Cache.View.Priority(b.pod.Shape)
	return cmp.Or(cmp.Compare(second.Value, first.Value), a.subject.Compare(b.subject.Key),
		cmp.Compare(len(a.pod.Key.Name), len(b.pod.Key.Name)), a.pod.Key.Compare(b.pod.Key))
}

// isReplaced reports whether a controller creates another Pod once c's Pod is deleted. If not, it
// records the outcome.
func (l *loss) isReplaced(c *casualty) bool {
	switch p := c.pod; {
	case p.Operated:
		c.set(Ends, "operator", p.Fate(), "")
	case !l.Owners.Owns(p):
		c.set(Ends, "unmanaged", "it has no workload that would recreate it",
			"skein create deployment "+p.Key.Name+" -n "+p.Key.Namespace+" --image "+strings.Join(p.Shape.Images[:min(1, len(p.Shape.Images))], ""))
	case l.failsWorkload(c):
		c.set(Ends, "job", "the Job's podFailurePolicy counts the loss as a failure, and the Job fails", "")
	default:
		return true
	}
	return false
}

// A fallible planner's workloads can fail because they lose a Pod.
type fallible interface {
	FailsWithout(workload, pod state.Key) bool
}

// failsWorkload reports whether the loss of c's Pod fails its workload.
func (l *loss) failsWorkload(c *casualty) bool {
	planner, ok := l.Owners[c.pod.OwnerKind].(fallible)
	return ok && planner.FailsWithout(c.subject.Key, c.pod.Key)
}

// failOverVolumes moves the volumes that fail over automatically. It returns the Pods that are
// recreated because all of their data has moved.
func (l *loss) failOverVolumes(anchored []*casualty) (out []*casualty) {
	l.fates = l.Volumes.Lose(l.node)
	byClaim := map[string]forecast.Fate{}
	for _, f := range l.fates {
		byClaim[f.Claim.Namespace+"/"+f.Claim.Name] = f
		if f.Automatic {
			l.undos = append(l.undos, l.Cache.SupposeVolume(f.Claim, f.Destination))
		}
	}
	for _, c := range anchored {
		var delay time.Duration
		for _, claim := range c.pod.Lasting() {
			if f, ok := byClaim[claim]; ok && f.Automatic {
				delay = max(delay, f.After)
				c.volumeAlternatives = f.Alternatives // a Pod's volumes fail over together
			} else if ok && (c.result.GetOutcome() == "" || !f.Mirrored) { // a directory blocks the mirrors of its group
				cause, reason, fix := whyWaits(f)
				if command, _ := l.mirrorCommand(c); command != "" { // it also converts the claims
					fix = command
				}
				c.set(Waits, cause, reason, fix)
			}
		}
		switch {
		case c.result.GetOutcome() != "":
		case l.Cache.Anchored(c.pod):
			c.set(Waits, "volume", "it uses a PersistentVolume that exists only on "+l.node, "")
		case c.pod.Owner == "" || l.isReplaced(c): // a failover recreates a bare Pod
			c.result.DelaySeconds = int64(delay.Seconds())
			out = append(out, c)
		}
	}
	return out
}

func (l *loss) request(c *casualty) scheduling.Pod {
	request := l.Replacement(c.pod)
	request.Replacement = false // only an eviction lifts quotas
	return request
}

// replace schedules the replacements for Pods of one workload, and adds those that do not fit to
// l.pending.
func (l *loss) replace(all ...*casualty) {
	if ordered, ok := l.Owners[all[0].pod.OwnerKind].(workload.Ordered); ok {
		if name := ordered.WaitsFor(all[0].pod); name != "" {
			for _, c := range all {
				c.set(Waits, "statefulset", "its Pods start in order, and "+name+" is not ready", "")
			}
			l.pending = append(l.pending, all...)
			return
		}
	}
	requests := make([]scheduling.Pod, len(all))
	for i, c := range all {
		requests[i] = l.request(c)
	}
	for i, choice := range scheduling.Choose(l.Cache.View, requests) {
		if choice.Refused != nil {
			l.refuse(all[i], choice.Refused)
			l.pending = append(l.pending, all[i])
		} else {
			l.place(all[i], requests[i], choice)
		}
	}
}

// settle retries the pending Pods, with preemption, until none of them can be placed. Preemption
// only stops Pods of a lower priority, so it ends.
func (l *loss) settle() {
	for progress := true; progress; {
		retry := l.pending
		l.pending = nil
		progress = false
		slices.SortStableFunc(retry, l.byPriority)
		for _, c := range retry {
			if c.result.GetCause() != "statefulset" {
				l.preemptFor(c)
			}
			before := len(l.pending)
			l.replace(c)
			progress = progress || len(l.pending) == before
		}
	}
}

// preemptFor stops the Pods that preemption would stop for c's replacement.
func (l *loss) preemptFor(c *casualty) {
	for _, p := range l.Preemption.Victims(l.request(c)) {
		victim := l.hit(p)
		victim.result.PreemptedBy = c.pod.Key.Namespace + "/" + c.pod.Key.Name
		if l.isReplaced(victim) {
			l.pending = append(l.pending, victim)
		}
		l.Cache.RemovePod(p.Key)
	}
}

func (l *loss) place(c *casualty, request scheduling.Pod, choice scheduling.Choice) {
	next := *c.pod
	next.Node = choice.Node
	next.Shape = request.Shape
	next.Ready = true
	if image := l.loneImage(c.pod); image != "" {
		next.Ready = false
		c.set(Waits, "image", "the pushed image "+image+" is only on "+l.node, "skein image pull "+image)
	} else {
		c.set(Moves, "", "", "")
		c.result.To = choice.Node
		c.result.Alternatives = slices.Clone(c.volumeAlternatives)
		for _, other := range choice.Best[1:] {
			if best := choice.Best[0]; other.Node != "" && other.Penalty == best.Penalty && other.Zone == best.Zone && other.Same == best.Same {
				c.result.Alternatives = append(c.result.Alternatives, other.Node)
			}
		}
	}
	l.Cache.PutPod(&next)
}

// loneImage returns an image of p that can be fetched only from the lost node, or "".
func (l *loss) loneImage(p *cache.Pod) string {
	if len(l.loneImages) == 0 {
		return ""
	}
	row, ok := l.Store.Get(p.Key)
	if !ok {
		return ""
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return "" // the cache logs the error
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		digest := object.PinnedImage(pod, c.Name)
		ref := object.ResolveImage(l.Store, pod.Namespace, c.Image, digest)
		if img := object.ImageOf(l.Store, ref); digest == "" && img != nil {
			digest = img.Spec.Digest
		}
		if slices.ContainsFunc(l.loneImages, func(img object.ImageSpec) bool { return img.Digest == digest }) {
			return c.Image
		}
	}
	return ""
}

// refuse records that c's replacement fits on no node.
func (l *loss) refuse(c *casualty, r *scheduling.Refusal) {
	cause := "placement"
	fix := c.subject.command("edit")
	switch command, inPlace := l.mirrorCommand(c); {
	case inPlace: // no other node has its files, whatever else they lack
		fix = command
	case r.Has(scheduling.Unclaimed):
		cause = "volume"
		fix = ""
	case slices.ContainsFunc([]scheduling.Filter{scheduling.PodCount, scheduling.CPU, scheduling.Memory, scheduling.Disk, scheduling.Space, scheduling.Extended}, r.Has):
		cause = "capacity"
		fix = addNode
	case r.Has(scheduling.Ports):
		cause = "port"
	case r.Has(scheduling.Cordoned):
		fix = "skein uncordon NODE"
	}
	summary := *r
	summary.Change = "" // it would suggest bringing the node back
	c.set(Waits, cause, summary.String(), fix)
}
