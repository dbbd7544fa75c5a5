package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// PodLogs sends the logs of a local Pod, merging all containers if the request names none. It
// returns at the end of the logs or, when following, when ctx is done.
func (n *Node) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	notice := n.logNotice()
	if notice != "" { // send it first: reading may block on the same disk
		if err := send(&skeinv1.LogsResponse{Pod: req.Pod, Notice: notice}); err != nil {
			return err
		}
	}
	ids, err := n.latestAttempts(ctx, req.Uid, req.Container, req.Previous)
	if err != nil {
		return err
	}
	opt := container.LogOptions{Tail: req.TailLines, Follow: req.Follow, Exact: req.OneAttempt}
	if req.SinceMs > 0 {
		opt.Since = n.cfg.Now().Add(-time.Duration(req.SinceMs) * time.Millisecond)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	lines := newLogQueue()
	for _, id := range ids {
		lines.Begin()
		go func() { lines.End(n.readLogs(ctx, id, opt, req, lines)) }()
	}
	go n.watchLogNotices(ctx, req.Pod, notice, lines.Put)
	stop := context.AfterFunc(ctx, lines.Close)
	defer stop()
	return lines.Send(ctx, cancel, req.Batches, send)
}

// readLogs reads the logs of one attempt and, when following, of each later attempt.
func (n *Node) readLogs(ctx context.Context, id container.ID, opt container.LogOptions, req *skeinv1.PodLogsRequest, lines *logQueue) error {
	put := func(l container.LogLine) error {
		if !lines.Put(&skeinv1.LogsResponse{
			Pod: req.Pod, Container: id.Name, TimeUnixNano: l.Time.UnixNano(),
			Stderr: l.Stderr, Partial: l.Partial, Line: slices.Clone(l.Text),
		}) {
			return context.Cause(ctx)
		}
		return nil
	}
	// As in Docker, the complete log of a Compose service includes the output from before its last
	// restart.
	if pod, _ := n.pod(types.UID(id.Pod)); pod != nil && isComposeService(pod) && id.Attempt > 0 && opt.Tail < 0 && !req.Previous && !req.OneAttempt {
		previous := container.ID{Pod: id.Pod, Name: id.Name, Attempt: id.Attempt - 1}
		if err := n.cfg.Driver.Logs(ctx, previous, container.LogOptions{Tail: -1, Since: opt.Since}, put); err != nil && !errors.Is(err, container.ErrNotFound) {
			return err
		}
	}
	for {
		err := n.cfg.Driver.Logs(ctx, id, opt, put)
		if err != nil || !opt.Follow || req.Previous || req.OneAttempt {
			return err
		}
		if id, err = n.nextAttempt(ctx, id); err != nil {
			return nil //nolint:nilerr // the Pod or the client is gone
		}
		opt.Since = time.Time{}
		opt.Tail = -1
	}
}

// nextAttempt waits for the attempt that follows id.
func (n *Node) nextAttempt(ctx context.Context, id container.ID) (container.ID, error) {
	watch := n.cfg.Replica.Store().Changed(state.Selector{Kind: object.KindPod, Index: object.NodeIndex(n.cfg.Name)})
	defer watch.Close()
	for {
		changed := n.cfg.Driver.Changed()
		ids, err := n.latestAttempts(ctx, id.Pod, id.Name, false)
		if err != nil {
			return id, err
		}
		if ids[0].Attempt > id.Attempt {
			return ids[0], nil
		}
		if pod, err := n.pod(types.UID(id.Pod)); err != nil || pod == nil || finished(pod) || pod.DeletionTimestamp != nil || podspec.EphemeralContainer(&pod.Spec, id.Name) != nil {
			return id, io.EOF
		}
		select {
		case <-ctx.Done():
			return id, ctx.Err()
		case <-changed:
		case <-watch.C(): // the Pod may have finished or been deleted
		}
	}
}

// latestAttempts returns the newest attempt of the named container, or of each container but the
// ephemeral ones if name is empty. With previous, it returns the attempt before the newest.
func (n *Node) latestAttempts(ctx context.Context, pod, name string, previous bool) ([]container.ID, error) {
	list, err := n.cfg.Driver.List(ctx, pod)
	if err != nil {
		return nil, err
	}
	byName := map[string][]container.ID{}
	for _, s := range list {
		if name == "" && !containerspec.IsEphemeral(s) || s.ID.Name == name {
			byName[s.ID.Name] = append(byName[s.ID.Name], s.ID)
		}
	}
	var out []container.ID
	for _, ids := range byName {
		slices.SortFunc(ids, func(a, b container.ID) int { return cmp.Compare(b.Attempt, a.Attempt) })
		if previous {
			ids = ids[1:]
		}
		if len(ids) > 0 {
			out = append(out, ids[0])
		}
	}
	slices.SortFunc(out, func(a, b container.ID) int { return cmp.Compare(a.Name, b.Name) })
	switch {
	case len(out) > 0:
		return out, nil
	case previous:
		return nil, fmt.Errorf("no previous attempt is available: %w", container.ErrNotFound)
	case name != "":
		return nil, fmt.Errorf("container %q has not run on this node: %w", name, container.ErrNotFound)
	}
	return nil, fmt.Errorf("no container has run on this node yet: %w", container.ErrNotFound)
}

// report queues the Pod's current status for the leader.
func (w *podWorker) report(ctx context.Context, pod *corev1.Pod, statuses []container.Status) {
	w.node.archiveLogs(pod, statuses)
	w.sendToJournal(ctx, pod, statuses)
	v := view{
		pod: pod, statuses: statuses, messages: w.lastOutput(ctx, pod, statuses), now: w.node.cfg.Now(),
		waitingReasons: map[string]*waitingReason{}, health: map[string]health{},
		hostIP: w.node.cfg.Address.String(), podIP: w.place().PodIP, stopReasons: w.record.stopReasonsOf(statuses),
	}
	for _, m := range containerspec.AllMembers(pod) {
		name := m.Name
		v.waitingReasons[name] = cmp.Or(w.pullReason(name), w.waitingReasons[name])
		v.health[name] = health{started: true, ready: true}
		if p := w.probes[name]; p != nil {
			v.health[name] = p.state()
		}
		if attempts := containerspec.Attempts(name, statuses); len(attempts) > 0 {
			if pending, err := w.postStartState(attempts[0].ID); pending || err != nil {
				v.health[name] = health{}
			}
		}
		if w.stopBy.Load() != nil {
			v.health[name] = health{started: true, why: "the node is shutting down"}
		} else if w.node.isHeld(pod) {
			v.health[name] = health{started: true, why: errMirrorHold.Error()}
		}
	}
	if !w.hasSandbox && len(statuses) == 0 {
		v.podIP = "" // the address is not in use yet, and a restarted agent may assign another
	}
	_, v.expired = w.expiry(pod)
	v.evicted = w.evicted
	v.rejected = w.rejected
	if slices.ContainsFunc(statuses, func(s container.Status) bool { return s.State == container.Running }) {
		v.frozen = w.frozenMessage(pod)
	}
	if w.portWatch != nil {
		v.listening = w.portWatch.state.Load()
	}
	v.hostPaths = w.hostPathCondition(pod)
	v.refused = w.refused.condition(pod, v.now)
	v.resize = w.resize
	v.nextImages = w.nextImagesCondition()
	v.leased = w.node.leases.confirms(pod)
	v.blockers = containerspec.WaitsFor(containerspec.Members(pod), statuses, w.isUp(statuses))
	status := podStatus(v)
	w.updateRecord(ctx, pod, statuses, &status)
	w.node.reports.Pod(pod, status)
}
