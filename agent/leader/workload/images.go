package workload

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// pullPollInterval is how often a rollout that waits for a pull checks that the node is still
// ready. The end of the pull changes the Pod, and is noticed at once.
const pullPollInterval = 2 * time.Second

// An ImageGate keeps a Pod that must stop before its successor starts running until the Pod's node
// has the successor's images. A successor on another node copies the images from there. An
// ImageGate is used for one proposal, with the cache locked.
type ImageGate struct {
	Term     *controller.Term
	Out      *Proposal
	Revision string // name of the Revision that the workload is rolling out
	// Deferred leaves the gate's writes to the next step. It must be set if the proposal is part of
	// a larger transaction, which may write the same Pods.
	Deferred bool
}

// Holds reports whether p must keep running for now, and asks its node for the images of next if
// necessary. next is the Pod that would replace p, after Term.ApplyAccount.
func (g ImageGate) Holds(p *cache.Pod, next *corev1.Pod) (bool, error) {
	t := g.Term
	if n := t.Cache.Nodes[p.Node]; !p.Active() || !p.Ready || p.Evicted != "" || n == nil || n.Ready != corev1.ConditionTrue || n.GoingDown() {
		return false, nil
	}
	if !t.Cache.View.Belongs(p.Node, cache.ShapeFor(next)) {
		return false, nil // the images may be for another platform
	}
	pod, err := controller.ReadPod(t.Store, p)
	if err != nil {
		return false, err
	}
	request := &core.NextImages{Revision: g.Revision, Images: newImages(pod, next), Secrets: next.Spec.ImagePullSecrets}
	if len(request.Images) == 0 {
		return false, nil
	}
	switch pull := p.NextPull; {
	case pull == nil || pull.Condition() != request.Condition():
		return true, g.write(p, pod, request)
	case pull.Done:
		return false, nil
	case pull.Failed() && t.Admitter != nil && t.Admitter.MutatesCreate(next):
		return false, nil // a webhook may give the successor another image or other credentials
	}
	g.Out.RequeueIn(pullPollInterval)
	return true, nil
}

// Withdraw removes the requests for other Revisions from pods, so that the nodes stop pulling. It
// must be called after all other changes to the Pods have been proposed.
func (g ImageGate) Withdraw(pods []*cache.Pod) error {
	for _, p := range pods {
		if p.NextPull == nil || p.NextPull.Revision == g.Revision || slices.ContainsFunc(g.Out.Ops, func(op *logv1.Op) bool { return writes(op, p) }) {
			continue
		}
		pod, err := controller.ReadPod(g.Term.Store, p)
		if err != nil {
			return err
		}
		if err := g.write(p, pod, nil); err != nil {
			return err
		}
	}
	return nil
}

// write proposes replacing the request on a Pod. A nil request removes it.
func (g ImageGate) write(p *cache.Pod, pod *corev1.Pod, request *core.NextImages) error {
	if g.Deferred || controller.Bytes(g.Out.Ops) >= controller.MaxPodBytes {
		g.Out.RequeueIn(time.Millisecond)
		return nil
	}
	if request == nil {
		delete(pod.Annotations, core.AnnotationNextImages)
	} else {
		kind.SetJSONAnnotation(pod, core.AnnotationNextImages, request)
		g.Out.AddEvent(g.Out.About, corev1.EventTypeNormal, "PullingFirst", "pod %s keeps running until node %s has pulled the new images", p.Key.Name, p.Node)
	}
	return g.Out.Put(pod, p.Version)
}

func writes(op *logv1.Op, p *cache.Pod) bool {
	key := op.GetKey()
	return key.GetKind() == p.Key.Kind && key.GetNamespace() == p.Key.Namespace && key.GetName() == p.Key.Name
}

// newImages returns the images of next that the node of old may have to download.
func newImages(old, next *corev1.Pod) (out []core.NextImage) {
	running := slices.Concat(old.Spec.InitContainers, old.Spec.Containers)
	for _, c := range slices.Concat(next.Spec.InitContainers, next.Spec.Containers) {
		image := core.NextImage{Image: c.Image, Digest: object.PinnedImage(next, c.Name), Policy: c.ImagePullPolicy}
		present := slices.ContainsFunc(running, func(r corev1.Container) bool {
			if image.Digest != "" {
				return object.PinnedImage(old, r.Name) == image.Digest
			}
			return r.Image == c.Image && c.ImagePullPolicy != corev1.PullAlways
		})
		if !present && c.ImagePullPolicy != corev1.PullNever && !slices.Contains(out, image) {
			out = append(out, image)
		}
	}
	return out
}

// PendingPull returns the unfinished pull for the named Revision that has the most severe problem,
// or nil.
func PendingPull(pods []*cache.Pod, revision string) *core.NextPull {
	var found *core.NextPull
	for _, p := range pods {
		n := p.NextPull
		if n == nil || n.Done || n.Revision != revision {
			continue
		}
		if found == nil || n.Problem.Severity > found.Problem.Severity || n.Problem.Severity == found.Problem.Severity && n.Node < found.Node {
			found = n
		}
	}
	return found
}

// RejectedPull returns a pull for the named Revision that retries cannot fix, or nil.
func RejectedPull(pods []*cache.Pod, revision string) *core.NextPull {
	if n := PendingPull(pods, revision); n != nil && n.Problem.Severity == core.Fatal {
		return n
	}
	return nil
}

// NewPullFailure builds the failure record of a revision whose images were not pulled.
func NewPullFailure(pull *core.NextPull, now time.Time) *object.RevisionFailure {
	out := &object.RevisionFailure{Time: controller.Stamp(now), Reason: object.ReasonProgressDeadline, Message: pull.Text(), Node: pull.Node}
	if pull.Failed() {
		out.Reason = pull.Problem.Reason
	}
	return out
}
