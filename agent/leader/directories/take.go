package directories

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DefaultMaxPause is for how long a snapshot may freeze Pods, unless its Request has another limit.
const DefaultMaxPause = 3 * time.Second

// A Request asks for a snapshot of directories at one instant.
type Request struct {
	Namespace   string
	Directories []string // names, as in directory.Member
	// Name gets a suffix if another snapshot has it.
	Name    string
	Reason  storage.SnapshotReason
	Request string // as in storage.Snapshot

	// Stopped means that no Pod of the namespace writes to the real directories meanwhile.
	Stopped  bool
	MaxPause time.Duration
	Partner  Partner // may be nil
	Verify   bool    // as in Refresh
}

// A Partner takes a snapshot of mirrored volumes at the instant of one of directories.
type Partner interface {
	// Prepare returns once the volumes are ready for their snapshot.
	Prepare(context.Context) error
	// Pause is called while the directories cannot change. It returns once the volumes cannot either.
	Pause(context.Context) error
	// Finish returns once the volumes have their snapshot.
	Finish(context.Context) error
}

// Take takes a snapshot and records it. A directory that is too large for one, or the like, has a Problem in
// the result, and is no error.
func (c *Controller) Take(ctx context.Context, req Request) (*directory.Snapshot, error) {
	unlock, err := c.work.Lock(ctx, []string{req.Namespace})
	if err != nil {
		return nil, err
	}
	defer unlock()

	p, err := c.idleProject(req.Namespace)
	if err != nil {
		return nil, err
	}
	snapshot := directory.Snapshot{Members: p.members(req.Directories)}
	snapshot.ID = c.term.UID()
	snapshot.Reason = req.Reason
	snapshot.Request = req.Request

	sets, err := p.completeSets(snapshot.Members)
	if err != nil {
		return nil, err
	}
	for _, set := range sets {
		for _, d := range set.GetDirectories() {
			d.NoHooks = req.Partner != nil && p.sharesPodWithMirror(d.GetName())
		}
	}
	snapshot.Nodes = slices.Sorted(maps.Keys(sets))

	err = c.takeOnNodes(ctx, req, &snapshot, sets)
	if err == nil && req.Partner != nil {
		err = req.Partner.Finish(ctx)
	}
	if err != nil {
		c.discard(ctx, req.Namespace, snapshot)
		return nil, err
	}
	return &snapshot, c.record(ctx, req.Namespace, &snapshot, req.Name)
}

// idleProject reads a project, unless its directories are being reverted.
func (c *Controller) idleProject(namespace string) (*project, error) {
	s, err := object.DirectoriesOf(c.term.Store, namespace)
	if err != nil {
		return nil, err
	}
	if s.Revert != nil {
		return nil, refuse(`wait for it to finish; "skein status" shows its progress`, "a revert of directories in namespace %s is in progress", namespace)
	}
	return readProject(c.term.Store, namespace)
}

// Refresh has the nodes read what has changed in directories, so that their next snapshot is quick. With
// verify, they also read all that they have stored of them, and replace what is damaged.
func (c *Controller) Refresh(ctx context.Context, namespace string, names []string, verify bool) error {
	p, err := c.idleProject(namespace)
	if err != nil {
		return err
	}

	group, ctx := errgroup.WithContext(ctx)
	for node, set := range p.sets(p.members(names)) {
		group.Go(func() error {
			_, err := c.api.Node(node).Take(ctx, &skeinv1.DirectorySnapshotStart{Set: set, Verify: verify}, nil)
			return err
		})
	}
	return group.Wait()
}

// A taker is one node's share of a snapshot.
type taker struct {
	node    string
	reached chan skeinv1.CaptureStep // closed when taken and err are set
	proceed chan struct{}
	taken   *skeinv1.TakenDirectories
	err     error
}

// await runs on the node's goroutine.
func (t *taker) await(ctx context.Context, step skeinv1.CaptureStep) error {
	select {
	case t.reached <- step:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	select {
	case <-t.proceed:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// expect waits until the node has reached a step.
func (t *taker) expect(want skeinv1.CaptureStep) error {
	switch step, running := <-t.reached; {
	case step == want:
		return nil
	case !running && t.err != nil:
		return t.err
	}
	return fmt.Errorf("node %s has skipped a step of the snapshot", t.node)
}

// takeOnNodes completes a snapshot with the results of its nodes.
func (c *Controller) takeOnNodes(ctx context.Context, req Request, snapshot *directory.Snapshot, sets map[string]*skeinv1.DirectorySet) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	joint := !req.Stopped && (len(sets) > 1 || req.Partner != nil)
	var takers []*taker
	for _, node := range snapshot.Nodes {
		t := &taker{node: node, reached: make(chan skeinv1.CaptureStep), proceed: make(chan struct{}, 1)}
		takers = append(takers, t)

		start := &skeinv1.DirectorySnapshotStart{
			Set: sets[node], Id: snapshot.ID, Stopped: req.Stopped, Verify: req.Verify, Joint: joint,
			MaxPauseMs: max(req.MaxPause, DefaultMaxPause).Milliseconds(),
		}
		go func() {
			defer close(t.reached)
			t.taken, t.err = c.api.Node(node).Take(ctx, start, t.await)
			if t.err != nil {
				cancel(t.err) // thaws the Pods on the other nodes
			}
		}()
	}

	if joint {
		if err := reachInstant(ctx, takers, req.Partner); err != nil {
			cancel(err)
		}
	}
	for _, t := range takers {
		for range t.reached {
		}
		withResults(snapshot.Members, t.node, t.taken.GetDirectories())
	}

	snapshot.At = c.now()
	return context.Cause(ctx)
}

// reachInstant leads the nodes through the steps of a joint snapshot. None thaws its Pods before all have
// read their changes, so the data is that of the moment before the first thaw. partner may be nil.
func reachInstant(ctx context.Context, takers []*taker, partner Partner) error {
	for _, t := range takers {
		if err := t.expect(skeinv1.CaptureStep_CAPTURE_STEP_READ); err != nil {
			return err
		}
	}

	// The hooks and the freeze take a lock on each node. Backups take them in the same order.
	for _, t := range takers {
		t.proceed <- struct{}{}
		if err := t.expect(skeinv1.CaptureStep_CAPTURE_STEP_READY); err != nil {
			return err
		}
	}
	if partner != nil {
		if err := partner.Prepare(ctx); err != nil {
			return err
		}
	}
	for _, t := range takers {
		t.proceed <- struct{}{}
		if err := t.expect(skeinv1.CaptureStep_CAPTURE_STEP_CUT); err != nil {
			return err
		}
	}

	if partner != nil {
		if err := partner.Pause(ctx); err != nil {
			return err
		}
	}
	for _, t := range takers {
		t.proceed <- struct{}{}
	}
	return nil
}

// record stores a snapshot as ready.
func (c *Controller) record(ctx context.Context, namespace string, snapshot *directory.Snapshot, name string) error {
	err := c.update(ctx, namespace, func(s *directory.State) error {
		c.add(s, snapshot, name)
		return nil
	})
	if err == nil && len(snapshot.Saved()) > 0 {
		c.event(namespace, corev1.EventTypeNormal, "SnapshotTaken", "took snapshot "+snapshot.Name+" of "+listLabels(snapshot.Saved()))
	}
	return err
}

// add makes a snapshot ready, and adds it to s.
func (c *Controller) add(s *directory.State, snapshot *directory.Snapshot, name string) {
	snapshot.Phase = storage.SnapshotReady
	snapshot.Name = name
	for n := 2; s.SnapshotNamed(snapshot.Name) != nil; n++ {
		snapshot.Name = fmt.Sprint(name, "-", n)
	}
	if snapshot.Reason != storage.SnapshotByUser {
		snapshot.Expires = snapshot.At.Add(storage.KeepReleaseSnapshots)
	}
	s.Snapshots = append(s.Snapshots, *snapshot)
}

// discard has the nodes delete what they may have stored of a failed snapshot.
func (c *Controller) discard(ctx context.Context, namespace string, snapshot directory.Snapshot) {
	const timeout = 5 * time.Second
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()

	markDeleted(&snapshot)
	err := c.update(ctx, namespace, func(s *directory.State) error {
		s.Snapshots = append(s.Snapshots, snapshot)
		return nil
	})
	if err != nil && !errors.Is(err, context.Canceled) { // the nodes delete it after a week
		c.term.Log.Debug("cannot record a failed snapshot", "namespace", namespace, "err", err)
	}
}
