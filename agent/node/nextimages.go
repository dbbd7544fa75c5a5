package node

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/imagerule"
	"github.com/skein-dev/skein/runtime/image"
)

// nextImagesKey is the key in podWorker.pulls for the images of the Pod's successor. It is not a
// valid container name. The pull's image field holds the type of the request's condition.
const nextImagesKey = "/next"

// pullNextImages pulls the images of the Pod's successor if the leader requests that; see
// core.AnnotationNextImages. It never blocks, and returns when to retry.
func (w *podWorker) pullNextImages(ctx context.Context, pod *corev1.Pod) (again time.Time) {
	request := core.NextImagesOf(pod)
	last := w.pulls[nextImagesKey]
	if last != nil && (request == nil || last.image != string(request.Condition())) {
		last.cancel()
		delete(w.pulls, nextImagesKey)
		last = nil
	}
	if request == nil {
		return time.Time{}
	}
	successor := &corev1.Pod{ObjectMeta: pod.ObjectMeta, Spec: corev1.PodSpec{ImagePullSecrets: request.Secrets}}
	p := &pull{image: string(request.Condition()), tries: 1}
	if last != nil {
		last.mu.Lock()
		defer last.mu.Unlock()
		if !last.done || last.err == nil {
			return time.Time{}
		}
		if time.Now().Before(last.retryAt) && !w.credentialsChanged(successor, last) {
			return last.retryAt
		}
		p.tries = last.tries + 1
		p.prevReason = last.reason()
	}
	var err error
	p.keys, again, err = w.pullCredentials(successor)
	if !again.IsZero() {
		return again
	}
	if err != nil {
		w.event(pod, corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", "pulling the next image without the Secrets that cannot be used: "+oneLine(err))
	}
	ctx, p.cancel = context.WithCancel(ctx)
	w.pulls[nextImagesKey] = p
	w.node.wg.Go(func() {
		defer p.cancel()
		err := w.ensureNextImages(ctx, pod, request.Images, p.keys)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.done = true
		p.err = err
		p.retryAt = time.Now().Add(pullBackoff(p.tries, err))
		if n := p.reason(); n != nil && ctx.Err() == nil {
			w.event(pod, corev1.EventTypeWarning, n.reason, "the Pod is not replaced yet: "+n.message)
		}
		w.wake()
	})
	return time.Time{}
}

// ensureNextImages pulls images one after the other, and stops at the first failure.
func (w *podWorker) ensureNextImages(ctx context.Context, pod *corev1.Pod, images []core.NextImage, keys [][]byte) error {
	for _, next := range images {
		watch := &podPullWatcher{worker: w, pod: pod, image: next.Image}
		_, err := w.node.cfg.Images.Ensure(ctx, imagepull.Request{
			Reference: next.Image, Namespace: pod.Namespace, Digest: next.Digest, Policy: next.Policy, Keys: keys, Watch: watch,
			Exact: imagerule.NeedsExact(pod),
		})
		watch.end(err)
		var spaceErr *image.SpaceError
		if errors.As(err, &spaceErr) || errors.Is(err, unix.ENOSPC) {
			w.node.imageGC.Trigger()
		}
		if err != nil {
			return withUpgradeHint(err, pod, next.Image)
		}
	}
	return nil
}

// nextImagesCondition returns the answer to the leader's request for the images of the Pod's
// successor, or nil if no pull was started.
func (w *podWorker) nextImagesCondition() *corev1.PodCondition {
	p := w.pulls[nextImagesKey]
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c := &corev1.PodCondition{Type: corev1.PodConditionType(p.image), Status: corev1.ConditionFalse, Reason: core.ReasonPulling}
	if why := p.reason(); why != nil {
		c.Reason = why.reason
		c.Message = why.message
	} else if p.done {
		c.Status = corev1.ConditionTrue
		c.Reason = core.ReasonPulled
	}
	return c
}
