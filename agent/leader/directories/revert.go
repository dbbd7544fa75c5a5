package directories

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// pollInterval is the delay between two checks of stopping Pods.
	pollInterval = 200 * time.Millisecond
	// retryInterval is the delay after a node has failed.
	retryInterval = 2 * time.Second
	// saveRetryTime is how long a revert repeats a failing preparation, as during a node's reboot.
	saveRetryTime = 20 * time.Second
	// stopTimeout is how long a revert waits for Pods to stop.
	stopTimeout = 10 * time.Minute
)

// RequestRevert stores a revert, which the controller then carries out. Repeating it has no effect, except
// that the revert of an undo leaves directory.RevertWaiting when r has the phase directory.RevertWriting.
// Any other phase of r is ignored.
func (c *Controller) RequestRevert(ctx context.Context, namespace string, r directory.Revert) error {
	writes := r.Undo != "" && r.Phase == directory.RevertWriting
	return c.update(ctx, namespace, func(s *directory.State) error {
		current := s.Revert
		switch {
		case current != nil && current.Request == r.Request:
			if writes {
				current.Phase = directory.RevertWriting
			}
			return nil
		case s.LastRevert != nil && s.LastRevert.Request == r.Request && (!writes || s.LastRevert.Problem == ""):
			return nil
		case current != nil && !IsStuck(current):
			return refuse("wait for that revert to finish", "directories in namespace %s are being reverted", namespace)
		}
		if err := c.checkRevert(s, r); err != nil {
			return err
		}

		r.Generation = c.generation()
		r.Since = c.now()
		r.Replaced = current
		if !writes {
			r.Phase = directory.RevertSaving
		}
		s.Revert = &r
		return nil
	})
}

// IsStuck reports whether a revert needs the user's help. Another one may then replace it.
func IsStuck(r *directory.Revert) bool { return r.Phase == directory.RevertWriting && r.Problem != "" }

func (c *Controller) checkRevert(s *directory.State, r directory.Revert) error {
	p, err := readProject(c.term.Store, s.Namespace)
	if err != nil {
		return err
	}
	if p.placed != nil && p.placed.Status.Move.Active() {
		return refuse("try again when it has ended", "%s is running", p.placed.Status.Move.Describe())
	}
	for _, name := range r.Directories {
		if problem := p.whyNotRevertible(s.Snapshot(r.Snapshot), name); problem != "" {
			return refuse("", "cannot revert %s: %s", name, problem)
		}
	}

	// The next step would bring back a mixture of states.
	if s.Revert != nil {
		for _, name := range s.Revert.Directories {
			if !slices.Contains(r.Directories, name) {
				return refuse("choose a snapshot that includes it", "%s is partly reverted", name)
			}
		}
	}
	if r.Undo != "" {
		return nil
	}

	h, err := object.ReadHistory(c.term.Store, object.ProjectHistoryKey(s.Namespace))
	if err != nil {
		return err
	}
	if h.Undo != nil || h.Trial.Active() || h.Run.Active() {
		return refuse(`try again when it has finished; "skein status" shows its progress`, "a release or an undo of project %s is in progress", s.Namespace)
	}
	return nil
}

// runReverts runs the stored reverts until ctx is done.
func (c *Controller) runReverts(ctx context.Context) error {
	watch := c.term.Store.Changed(state.Selector{Kind: directory.Kind, Index: directory.IndexRevert})
	defer watch.Close()

	var workers sync.WaitGroup
	defer workers.Wait()
	running := map[string]bool{}
	ended := make(chan string)

	for {
		for _, row := range c.term.Store.List(directory.Kind, "", directory.IndexRevert) {
			namespace := row.Key.Namespace
			if running[namespace] {
				continue
			}

			running[namespace] = true
			workers.Go(func() {
				(&reverter{Controller: c, namespace: namespace}).run(ctx)
				select {
				case ended <- namespace:
				case <-ctx.Done():
				}
			})
		}

		select {
		case <-ctx.Done():
			return nil
		case namespace := <-ended:
			delete(running, namespace)
		case <-watch.C():
		}
	}
}

// A reverter runs the reverts of one namespace.
type reverter struct {
	*Controller
	namespace string

	request      string // of the revert that the following fields describe
	start        time.Time
	failingSince time.Time
}

func (w *reverter) run(ctx context.Context) {
	watch := w.term.Store.Changed(
		state.Selector{Kind: directory.Kind, Namespace: w.namespace}, state.Selector{Kind: release.KindHistory, Namespace: w.namespace},
	)
	defer watch.Close()

	for ctx.Err() == nil {
		s, err := object.DirectoriesOf(w.term.Store, w.namespace)
		if err == nil && s.Revert == nil {
			return
		}

		delay := retryInterval
		if err == nil {
			delay, err = w.step(ctx, s)
		}
		if err != nil && ctx.Err() == nil {
			w.term.Log.Warn("failed to advance a revert", "namespace", w.namespace, "err", err)
			sleep(ctx, retryInterval, nil)
			continue
		}
		sleep(ctx, delay, watch.C())
	}
}

// step advances the revert of s, and returns the delay until the next step.
func (w *reverter) step(ctx context.Context, s *directory.State) (time.Duration, error) {
	r := s.Revert
	if w.request != r.Request {
		w.request = r.Request
		w.start = time.Now()
		w.failingSince = time.Time{}
	}

	h, err := object.ReadHistory(w.term.Store, object.ProjectHistoryKey(w.namespace))
	if err != nil {
		return 0, err
	}
	isOrphan := r.Undo != "" && (h.Undo == nil || h.Undo.ID != r.Undo)

	switch {
	case r.Generation != w.generation(): // it may have been completed since, and Pods may have written
		return 0, w.end(ctx, "the cluster was recovered meanwhile; check which data the directories have")
	case r.Phase == directory.RevertWriting:
		return w.write(ctx, s)
	case isOrphan:
		return 0, w.end(ctx, "its undo has ended")
	case r.Phase == directory.RevertSaving:
		return w.save(ctx, s)
	}
	return time.Minute, nil
}

// A share is one node's part of a revert.
type share struct {
	node    string
	request *skeinv1.DirectoryRevertRequest
}

// shares returns the parts of the revert of s, and the members that they cover.
func (w *reverter) shares(s *directory.State) (shares []share, members []directory.Member, _ error) {
	r := s.Revert
	p, err := readProject(w.term.Store, w.namespace)
	if err != nil {
		return nil, nil, err
	}
	snapshot := s.Snapshot(r.Snapshot)
	for _, name := range r.Directories {
		if problem := p.whyNotRevertible(snapshot, name); problem != "" {
			return nil, nil, fmt.Errorf("%s: %s", name, problem)
		}
		members = append(members, snapshot.Named(name)...)
	}

	sets, err := p.completeSets(members)
	if err != nil {
		return nil, nil, err
	}
	for _, node := range slices.Sorted(maps.Keys(sets)) {
		request := &skeinv1.DirectoryRevertRequest{Set: sets[node], Snapshot: r.Snapshot, Request: r.Request, SetAside: r.SetAside()}
		shares = append(shares, share{node: node, request: request})
	}
	return shares, members, nil
}

// save stops the Pods, and has the present state saved.
func (w *reverter) save(ctx context.Context, s *directory.State) (time.Duration, error) {
	unlock, err := w.work.Lock(ctx, []string{w.namespace})
	if err != nil {
		return 0, err
	}
	defer unlock()

	shares, members, err := w.shares(s)
	if err != nil {
		return 0, w.end(ctx, err.Error())
	}

	aside := directory.Snapshot{Members: members}
	var pods []string
	for _, share := range shares {
		prepared, err := w.api.Node(share.node).PrepareRevert(ctx, share.request)
		if err != nil {
			return w.retrySave(ctx, err)
		}
		pods = append(pods, prepared.GetPods()...)
		aside.Nodes = append(aside.Nodes, share.node)
		withResults(aside.Members, share.node, prepared.GetSetAside().GetDirectories())
	}
	w.failingSince = time.Time{}
	if len(pods) > 0 {
		return pollInterval, w.stop(ctx, pods)
	}

	return 0, w.change(ctx, func(s *directory.State) {
		r := s.Revert
		r.Problem = ""
		r.Phase = directory.RevertWriting
		if r.Undo != "" {
			r.Phase = directory.RevertWaiting
		}
		if r.Discard {
			return
		}

		aside.ID = r.SetAside()
		aside.At = w.now()
		aside.Reason = storage.SnapshotBeforeRevert
		w.add(s, &aside, storage.SetAsideName(aside.At))
	})
}

func (w *reverter) retrySave(ctx context.Context, cause error) (time.Duration, error) {
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	if w.failingSince.IsZero() {
		w.failingSince = time.Now()
	}

	if !errors.Is(cause, ErrUnreachable) || time.Since(w.failingSince) >= saveRetryTime {
		return 0, w.end(ctx, cause.Error())
	}
	return retryInterval, w.setProblem(ctx, cause.Error())
}

// stop deletes Pods, which are given as NAMESPACE/NAME. The node keeps their replacements from starting.
func (w *reverter) stop(ctx context.Context, pods []string) error {
	if time.Since(w.start) >= stopTimeout {
		return w.end(ctx, fmt.Sprintf("pod %s did not stop within %s", pods[0], stopTimeout))
	}
	if slices.ContainsFunc(pods, func(pod string) bool { return !strings.HasPrefix(pod, w.namespace+"/") }) {
		return w.end(ctx, "a Pod of another namespace writes to the directories")
	}

	for _, name := range pods {
		key := state.Key{Kind: object.KindPod, Namespace: w.namespace, Name: strings.TrimPrefix(name, w.namespace+"/")}
		if pod := get[corev1.Pod](w.term.Store, key); pod == nil || pod.DeletionTimestamp != nil {
			continue
		}
		if err := w.api.StopPod(ctx, key); err != nil {
			return w.setProblem(ctx, "cannot stop pod "+key.Name+": "+store.Cause(err))
		}
	}
	return nil
}

// write has the nodes change the files. It never gives up, because they may be a mixture of both states.
func (w *reverter) write(ctx context.Context, s *directory.State) (time.Duration, error) {
	unlock, err := w.work.Lock(ctx, []string{w.namespace})
	if err != nil {
		return 0, err
	}
	defer unlock()

	shares, _, err := w.shares(s)
	for _, share := range shares {
		if err == nil {
			err = w.api.Node(share.node).Revert(ctx, share.request)
		}
	}
	if ctx.Err() != nil {
		return 0, ctx.Err()
	}
	if err != nil {
		return retryInterval, w.setProblem(ctx, err.Error())
	}
	return 0, w.end(ctx, "")
}

// change edits the State, unless another revert has replaced the current one.
func (w *reverter) change(ctx context.Context, edit func(*directory.State)) error {
	return w.update(ctx, w.namespace, func(s *directory.State) error {
		if s.Revert != nil && s.Revert.Request == w.request {
			edit(s)
		}
		return nil
	})
}

func (w *reverter) setProblem(ctx context.Context, problem string) error {
	return w.change(ctx, func(s *directory.State) { s.Revert.Problem = problem })
}

// end removes the revert. problem is empty after success.
func (w *reverter) end(ctx context.Context, problem string) error {
	var text string
	err := w.change(ctx, func(s *directory.State) {
		r := s.Revert
		s.LastRevert = r
		s.Revert = nil
		if problem != "" {
			s.Revert = r.Replaced
		}
		r.Replaced = nil
		r.Problem = problem
		r.Ended = w.now()

		text = strings.Join(r.Directories, ", ")
		if snapshot := s.Snapshot(r.Snapshot); snapshot != nil {
			text += " to snapshot " + snapshot.Name
		}
	})

	switch {
	case err != nil || text == "":
	case problem == "":
		w.event(w.namespace, corev1.EventTypeNormal, "Reverted", "reverted "+text)
	default:
		w.event(w.namespace, corev1.EventTypeWarning, "RevertFailed", "did not revert "+text+": "+problem)
	}
	return err
}
