package node

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/imagepull"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
)

// A pull brings one image to this node, aside from the worker that waits for it.
type pull struct {
	cancel context.CancelFunc
	tries  int
	before *waitingReason // of the attempt that failed before this one
	keys   [][]byte       // that it is made with

	mu     sync.Mutex
	done   bool
	digest string
	err    error
	at     time.Time // no sooner than this again
}

// fetched returns the digest to run, or when to ask again. It never waits: the
// worker is woken once the image is there.
func (w *podWorker) fetched(ctx context.Context, pod *corev1.Pod, c *corev1.Container) (digest string, again time.Time) {
	p := w.pulls[c.Name]
	if p == nil {
		return "", w.fetch(ctx, pod, c, 0, nil)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !p.done:
		return "", time.Time{}
	case p.err == nil:
		return p.digest, time.Time{}
	case time.Now().Before(p.at) && !w.newKeys(pod, p):
		return "", p.at
	}
	return "", w.fetch(ctx, pod, c, p.tries, p.reason())
}

// fetchAhead brings the images of those that are not due yet, so that they need
// not wait for them then. It returns when to try again.
func (w *podWorker) fetchAhead(ctx context.Context, pod *corev1.Pod, later []containerspec.Member, have []container.Status) (again time.Time) {
	for _, m := range later {
		if len(containerspec.AttemptsOf(m.Name, have)) > 0 {
			continue
		}
		_, at := w.fetched(ctx, pod, m.Container)
		if w.pulls[m.Name] != nil {
			delete(w.waitingReasons, m.Name) // it waits for others
		}
		again = earlier(again, at)
	}
	return again
}

// newKeys tells whether the Pod's credentials are others than those that an
// attempt was made with.
func (w *podWorker) newKeys(pod *corev1.Pod, p *pull) bool {
	if len(pod.Spec.ImagePullSecrets) == 0 {
		return false
	}
	keys, again, _ := w.pullKeys(pod)
	return again.IsZero() && !slices.EqualFunc(keys, p.keys, bytes.Equal)
}

// fetch begins an attempt, or returns when to begin one.
func (w *podWorker) fetch(ctx context.Context, pod *corev1.Pod, c *corev1.Container, tries int, before *waitingReason) (again time.Time) {
	keys, again, err := w.pullKeys(pod)
	if !again.IsZero() {
		return again
	}
	if err != nil {
		w.event(pod, corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", "pulling without some of the credentials: "+oneLine(err))
	}
	ctx, cancel := context.WithCancel(ctx)
	p := &pull{cancel: cancel, tries: tries + 1, before: before, keys: keys}
	w.pulls[c.Name] = p
	if w.waitingReasons[c.Name] == nil {
		w.waitingReasons[c.Name] = &waitingReason{"ContainerCreating", ""}
	}
	w.node.gone.Go(func() {
		defer cancel()
		began := time.Now()
		watch := &arrival{worker: w, pod: pod, image: c.Image}
		digest, err := w.node.cfg.Images.Ensure(ctx, imagepull.Request{
			Reference: c.Image, Digest: object.PinnedImage(pod, c.Name), Policy: c.ImagePullPolicy, Keys: keys, Watch: watch,
		})
		watch.end(err)
		if err == nil {
			w.record.pulled(c.Name, time.Since(began), watch.came)
		}
		var cramped *image.SpaceError
		if errors.As(err, &cramped) || errors.Is(err, unix.ENOSPC) {
			w.node.imageGC.Soon()
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.done, p.digest, p.err = true, digest, err
		if err != nil {
			p.at = time.Now().Add(pullPause(p.tries, err))
		}
		if n := p.reason(); n != nil && ctx.Err() == nil {
			w.node.reports.Event(pod, w.node.cfg.Name, corev1.EventTypeWarning, n.reason, "container "+c.Name+": "+n.message)
		}
		w.wake()
	})
	return time.Time{}
}

// pullMax is the longest wait between two attempts at one image.
const pullMax = 5 * time.Minute

// pullPause is how long to wait after so many attempts at one image: as long as its
// registry says, if that is longer than we would.
func pullPause(tries int, err error) time.Duration {
	pause := time.Second << min(tries, 10)
	var refusal image.Refusal
	if errors.As(err, &refusal) {
		after, _ := refusal.Again()
		pause = max(pause, after)
	}
	return min(pullMax, pause)
}

// pullNote is what the status says while an image is not there.
func (w *podWorker) pullReason(name string) *waitingReason {
	p := w.pulls[name]
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.reason()
}

// note says why the image is not there: the last attempt's reason also while the
// next one is under way. The caller holds mu.
func (p *pull) reason() *waitingReason {
	if !p.done {
		return p.before
	}
	if p.err == nil {
		return nil
	}
	reason := "ErrImagePull"
	var pe *imagepull.Error
	passing := errors.As(p.err, &pe) && pe.Passing
	if pe != nil {
		reason = pe.Reason
	}
	switch again := p.tries > 1; {
	case again && reason == "ErrImagePull" && !passing:
		reason = "ImagePullBackOff"
	case !again && reason == core.ReasonNeverPulled: // it may be on its way here from where it was imported
		reason = "ErrImagePull"
	}
	return &waitingReason{reason, p.err.Error()}
}
