package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/runtime/image"
)

// podPullWatcher reports the progress of an image pull for a Pod.
type podPullWatcher struct {
	worker *podWorker
	pod    *corev1.Pod
	image  string

	pull         *ImagePull // set when the download starts
	result       *ImagePull // final state
	goneReported bool       // the ImageGone Event was recorded
}

// Pulling adds the pull to the node's list of pulls and records an Event.
func (a *podPullWatcher) Pulling(progress *image.Progress) {
	a.pull = a.worker.node.pulls.Begin(a.image, a.pod.UID, progress)
	a.worker.event(a.pod, corev1.EventTypeNormal, "Pulling", fmt.Sprintf("pulling image %q", a.image))
}

// Stale records an Event that the registry is unreachable.
func (a *podPullWatcher) Stale(err error) {
	a.worker.event(a.pod, corev1.EventTypeWarning, "RegistryUnreachable",
		fmt.Sprintf("using the cluster's cached copy of image %q because its registry is unreachable: %v", a.image, err))
}

// Gone records an Event, once, that the pinned digest no longer exists.
func (a *podPullWatcher) Gone(oldDigest, newDigest string) {
	if a.goneReported {
		return
	}
	a.goneReported = true
	a.worker.event(a.pod, corev1.EventTypeWarning, "ImageGone", fmt.Sprintf("the registry of image %q no longer has the pinned digest %.19s; using the tag's current digest %.19s instead. "+
		"Restart the Deployment to record the new digest in a new revision", a.image, oldDigest, newDigest))
}

// end records the result of the pull. The caller reports failures.
func (a *podPullWatcher) end(err error) {
	if a.pull == nil {
		return
	}
	got := a.worker.node.pulls.Finish(a.pull, err)
	a.result = &got
	if err == nil {
		a.worker.event(a.pod, corev1.EventTypeNormal, "Pulled", got.Summary())
	}
}

// progressInterval is how often the progress of a pull is sent to the user.
const progressInterval = 250 * time.Millisecond

// userPullWatcher follows an image pull that a user requested.
type userPullWatcher struct {
	node     *Node
	ref      string
	pull     chan *ImagePull
	staleErr chan error
}

// Pulling starts progress reporting.
func (o *userPullWatcher) Pulling(progress *image.Progress) {
	o.pull <- o.node.pulls.Begin(o.ref, "", progress)
}

// Stale saves err, so that it is reported as a failure when the pull ends.
func (o *userPullWatcher) Stale(err error) {
	select {
	case o.staleErr <- err:
	default:
	}
}

// Gone does nothing, because the user asked for the tag's current digest.
func (*userPullWatcher) Gone(string, string) {}

// Pull pulls the image that ref currently resolves to at its registry. It calls progress
// periodically, and once more with the final state. An error from progress cancels the pull.
func (n *Node) Pull(ctx context.Context, ref string, progress func(ImagePull) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o := &userPullWatcher{node: n, ref: ref, pull: make(chan *ImagePull, 1), staleErr: make(chan error, 1)}
	done := make(chan error, 1)
	start := time.Now()
	n.wg.Go(func() {
		_, err := n.cfg.Images.Ensure(ctx, imagepull.Request{Reference: ref, Policy: corev1.PullAlways, Watch: o})
		done <- err
	})
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	var current *ImagePull
	for {
		select {
		case current = <-o.pull:
		case <-tick.C:
			if current == nil {
				continue
			}
			if err := progress(n.pulls.Snapshot(current)); err != nil {
				return err
			}
		case err := <-done:
			select {
			case stale := <-o.staleErr: // Ensure fell back to a cached digest; report that to the user
				err = errors.Join(err, stale)
			default:
			}
			end := ImagePull{Image: ref, Finished: true, Took: time.Since(start)}
			if current != nil {
				end = n.pulls.Finish(current, err)
			} else if err != nil {
				end.Error = err.Error()
			}
			return progress(end)
		}
	}
}

// Pulls lists the image pulls on this node that are in progress or have just finished. changed is
// closed when a pull starts or finishes.
func (n *Node) Pulls() (out []ImagePull, changed <-chan struct{}) { return n.pulls.All() }
