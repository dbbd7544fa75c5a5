package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/imagepull"
	"github.com/skein-dev/skein/runtime/image"
)

// An arrival tells of one image that a Pod waits for.
type arrival struct {
	worker *podWorker
	pod    *corev1.Pod
	image  string

	pull *ImagePull // once it is fetched
	came *ImagePull // how it ended
	gone bool       // it was told
}

// Pulling tells the leader, and whoever follows.
func (a *arrival) Pulling(progress *image.Progress) {
	a.pull = a.worker.node.pulling.Begin(a.image, a.pod.UID, progress)
	a.worker.event(a.pod, corev1.EventTypeNormal, "Pulling", fmt.Sprintf("pulling image %q", a.image))
}

// Stale tells the leader.
func (a *arrival) Stale(err error) {
	a.worker.event(a.pod, corev1.EventTypeWarning, "RegistryUnreachable",
		fmt.Sprintf("using what the cluster knows of image %q: its registry does not answer: %v", a.image, err))
}

// Gone tells the leader, once.
func (a *arrival) Gone(was, now string) {
	if a.gone {
		return
	}
	a.gone = true
	a.worker.event(a.pod, corev1.EventTypeWarning, "ImageGone", fmt.Sprintf("the registry of image %q has no %.19s any more: using %.19s, which is what the name means now; "+
		"a restart of the Deployment makes that a revision of its own", a.image, was, now))
}

// end tells how it ended. What went wrong is told elsewhere.
func (a *arrival) end(err error) {
	if a.pull == nil {
		return
	}
	got := a.worker.node.pulling.Finish(a.pull, err)
	a.came = &got
	if err == nil {
		a.worker.event(a.pod, corev1.EventTypeNormal, "Pulled", got.Sentence())
	}
}

// tellEvery is how often a person hears how far a pull is.
const tellEvery = 250 * time.Millisecond

// An order is an image that a person wants here.
type order struct {
	node *Node
	ref  string
	pull chan *ImagePull
	why  chan error
}

// Pulling begins to tell.
func (o *order) Pulling(progress *image.Progress) {
	o.pull <- o.node.pulling.Begin(o.ref, "", progress)
}

// Stale is told at the end, as what did not work.
func (o *order) Stale(err error) {
	select {
	case o.why <- err:
	default:
	}
}

// Gone is no news to who asks for what the name means now.
func (*order) Gone(string, string) {}

// Pull brings an image here that a person asks for, whatever its name means at its
// registry now, and tells how far it is, at the end for certain. What tell returns
// ends it.
func (n *Node) Pull(ctx context.Context, ref string, tell func(ImagePull) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o := &order{node: n, ref: ref, pull: make(chan *ImagePull, 1), why: make(chan error, 1)}
	done := make(chan error, 1)
	began := time.Now()
	n.gone.Go(func() {
		_, err := n.cfg.Images.Ensure(ctx, imagepull.Request{Reference: ref, Policy: corev1.PullAlways, Watch: o})
		done <- err
	})
	tick := time.NewTicker(tellEvery)
	defer tick.Stop()
	var mine *ImagePull
	for {
		select {
		case mine = <-o.pull:
		case <-tick.C:
			if mine == nil {
				continue
			}
			if err := tell(n.pulling.Look(mine)); err != nil {
				return err
			}
		case err := <-done:
			select {
			case stale := <-o.why: // it goes by what is known, and a person wants to know
				err = errors.Join(err, stale)
			default:
			}
			end := ImagePull{Image: ref, Over: true, Took: time.Since(began)}
			if mine != nil {
				end = n.pulling.Finish(mine, err)
			} else if err != nil {
				end.Complaint = err.Error()
			}
			return tell(end)
		}
	}
}

// Pulls lists the images that are on their way to this node, and those that just
// came. changed is closed when one begins or ends.
func (n *Node) Pulls() (out []ImagePull, changed <-chan struct{}) { return n.pulling.All() }
