package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/imagerule"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
)

// pull is one attempt to pull an image. It runs concurrently with the Pod's worker.
type pull struct {
	cancel     context.CancelFunc
	image      string
	tries      int
	prevReason *waitingReason // why the previous attempt failed
	keys       [][]byte       // credentials of this attempt

	mu      sync.Mutex
	done    bool
	digest  string
	err     error
	retryAt time.Time // earliest retry
}

// pollImage returns the digest of the image to run. If the image is not available yet, it returns
// the time at which to poll again, or the zero time while a pull is in progress. It never blocks;
// the worker is woken when the pull finishes.
func (w *podWorker) pollImage(ctx context.Context, pod *corev1.Pod, c *corev1.Container) (digest string, again time.Time) {
	p := w.pulls[c.Name]
	if p != nil && p.image != c.Image {
		p.cancel()
		delete(w.pulls, c.Name)
		p = nil
	}
	if p == nil {
		return "", w.startPull(ctx, pod, c, 0, nil)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.done:
		return "", time.Time{}
	case p.err == nil:
		return p.digest, time.Time{}
	case time.Now().Before(p.retryAt) && !w.credentialsChanged(pod, p):
		return "", p.retryAt
	}
	return "", w.startPull(ctx, pod, c, p.tries, p.reason())
}

// prefetch pulls the images of containers that are not due yet, so that they can start without
// delay. It returns when to retry.
func (w *podWorker) prefetch(ctx context.Context, pod *corev1.Pod, later []containerspec.Member, statuses []container.Status) (again time.Time) {
	for _, m := range later {
		if len(containerspec.Attempts(m.Name, statuses)) > 0 {
			continue
		}
		_, at := w.pollImage(ctx, pod, m.Container)
		if w.pulls[m.Name] != nil {
			delete(w.waitingReasons, m.Name) // the container is waiting for earlier ones, not for its image
		}
		again = earlier(again, at)
	}
	return again
}

// credentialsChanged reports whether the Pod's pull credentials differ from those that the pull p
// used.
func (w *podWorker) credentialsChanged(pod *corev1.Pod, p *pull) bool {
	if len(pod.Spec.ImagePullSecrets) == 0 {
		return false
	}
	keys, again, _ := w.pullCredentials(pod)
	return again.IsZero() && !slices.EqualFunc(keys, p.keys, bytes.Equal)
}

// startPull starts a pull, or returns when to try again.
func (w *podWorker) startPull(ctx context.Context, pod *corev1.Pod, c *corev1.Container, tries int, prevReason *waitingReason) (again time.Time) {
	keys, again, err := w.pullCredentials(pod)
	if !again.IsZero() {
		return again
	}
	if err != nil {
		w.event(pod, corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", "pulling the image without the Secrets that cannot be used: "+oneLine(err))
	}
	ctx, cancel := context.WithCancel(ctx)
	p := &pull{cancel: cancel, image: c.Image, tries: tries + 1, prevReason: prevReason, keys: keys}
	w.pulls[c.Name] = p
	if w.waitingReasons[c.Name] == nil {
		w.waitingReasons[c.Name] = &waitingReason{"ContainerCreating", ""}
	}
	w.node.wg.Go(func() {
		defer cancel()
		start := time.Now()
		watch := &podPullWatcher{worker: w, pod: pod, image: c.Image}
		digest, err := w.node.cfg.Images.Ensure(ctx, imagepull.Request{
			Reference: c.Image, Namespace: pod.Namespace, Digest: object.PinnedImage(pod, c.Name), Policy: w.node.pullPolicy(pod, c), Keys: keys, Watch: watch,
			Exact: imagerule.NeedsExact(pod),
		})
		err = withUpgradeHint(err, pod, c.Image)
		watch.end(err)
		if err == nil {
			w.record.setPull(c.Name, time.Since(start), watch.result)
		}
		var spaceErr *image.SpaceError
		if errors.As(err, &spaceErr) || errors.Is(err, unix.ENOSPC) {
			w.node.imageGC.Trigger()
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.done = true
		p.digest = digest
		p.err = err
		if err != nil {
			p.retryAt = time.Now().Add(pullBackoff(p.tries, err))
		}
		if n := p.reason(); n != nil && ctx.Err() == nil {
			w.node.reports.Event(pod, w.node.cfg.Name, corev1.EventTypeWarning, n.reason, "container "+c.Name+": "+n.message)
		}
		w.wake()
	})
	return time.Time{}
}

// withUpgradeHint adds the way out to the error of a pull whose digest no longer exists.
func withUpgradeHint(err error, pod *corev1.Pod, image string) error {
	if !errors.Is(err, imagepull.ErrNoSubstitute) {
		return err
	}

	action := fmt.Sprintf(`run "skein image pull %s" and restart the workload`, image)
	if pod.Annotations[object.AnnotationImageDigests] != "" {
		action = applyhint.Run(pod.Namespace, "--pull")
	}
	return fmt.Errorf("%w; to use the tag's current version, back up the data, then %s", err, action)
}

// maxPullBackoff is the longest delay between two attempts to pull an image.
const maxPullBackoff = 5 * time.Minute

// pullBackoff returns the delay after the given number of attempts. If the registry requests a
// longer delay, that delay is used. The result is at most maxPullBackoff.
func pullBackoff(tries int, err error) time.Duration {
	delay := time.Second << min(tries, 10)
	var refusal image.RetryError
	if errors.As(err, &refusal) {
		after, _ := refusal.ShouldRetry()
		delay = max(delay, after)
	}
	return min(maxPullBackoff, delay)
}

// pullReason returns why the container's image is not available, or nil.
func (w *podWorker) pullReason(name string) *waitingReason {
	p := w.pulls[name]
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reason()
}

// reason returns why the image is not available. During a retry, it returns the reason of the
// previous attempt. The caller must hold mu.
func (p *pull) reason() *waitingReason {
	if !p.done {
		return p.prevReason
	}
	if p.err == nil {
		return nil
	}
	reason := "ErrImagePull"
	var pe *imagepull.Error
	transient := errors.As(p.err, &pe) && pe.Temporary
	if pe != nil {
		reason = pe.Reason
	}
	switch retried := p.tries > 1; {
	case retried && reason == "ErrImagePull" && !transient:
		reason = "ImagePullBackOff"
	case !retried && reason == core.ReasonNeverPulled: // an imported image may still be on its way from another node
		reason = "ErrImagePull"
	}
	return &waitingReason{reason, p.err.Error()}
}
