package connect

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Drain cordons a node and has its Pods replaced on other nodes. The request is stored in the Node
// and carried out by the leader, so the drain survives a leader change or a client disconnect.
// Repeating the call only follows the drain's progress. Pods that have not moved by the deadline
// stay on the node.
func (c *ClusterHandler) Drain(ctx context.Context, req *skeinv1.DrainRequest, stream skeinv1connect.ClusterServiceDrainServerStream) error {
	name := req.GetNode()
	by := c.Writer(ctx)
	if caller := backend.CallerFrom(ctx); caller.ShutsDownOwnNode(req) {
		name = strings.TrimPrefix(caller.Name, "root@")
		by = by.From(store.FromShutdown)
	}
	ref := &skeinv1.ObjectRef{Kind: "node", Name: name}
	if _, ok := c.Node(name); !ok {
		return backend.NoSuchObject(ref)
	}
	if !req.GetForce() && !req.GetShutdown() {
		if err := c.checkAllManaged(name, req.GetVolumes()); err != nil {
			return err
		}
	}
	if req.GetShutdown() && !c.hasOtherNode(name) {
		return stream.Send(&skeinv1.AwaitResponse{Summary: "no other node can run Pods; the Pods on node/" + name + " will stop when it shuts down", Done: true})
	}
	timeout := time.Duration(req.GetTimeoutMs()) * time.Millisecond
	if timeout <= 0 {
		timeout = diagnose.DefaultAwaitTimeout
	}
	request := &object.DrainRequest{Reason: object.ReasonDrain, Force: req.GetForce(), Volumes: req.GetVolumes(), Until: c.Cfg.Now().Add(timeout + drainGrace).UTC().Truncate(time.Millisecond)}
	if req.GetShutdown() {
		request.Reason = object.ReasonShutdown
	}
	cordoned, err := c.editNode(ctx, by, name, func(node *corev1.Node) error {
		if !req.GetShutdown() {
			node.Spec.Unschedulable = true
		}
		return core.SetDrainRequest(node, request)
	})
	if err != nil {
		return err
	}
	for _, text := range cordoned.Warnings {
		if err := stream.Send(&skeinv1.AwaitResponse{Line: "warning: " + text}); err != nil {
			return err
		}
	}
	d := &drain{ClusterHandler: c, node: name, request: request, start: time.Now(), seen: map[string]*corev1.Pod{}, initialAvailable: map[state.Key]int32{}, deployments: map[state.Key]cachedDeployment{}, reporter: &diagnose.Reporter{Send: stream.Send, Seen: map[string]bool{}}}
	if err := stream.Send(&skeinv1.AwaitResponse{Line: "node/" + name + " accepts no new Pods"}); err != nil {
		return err
	}
	if name == c.Cfg.Name {
		if to := c.transferLeadership(ctx); to != "" {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "the drain continues; run the command again to follow it", "leadership moved to node %s from %s", to, name)
		}
	}
	if err := d.copyImages(ctx, timeout); err != nil {
		return err
	}
	return d.follow(ctx, timeout)
}

func (s *Server) editNode(ctx context.Context, by store.Writer, name string, edit func(*corev1.Node) error) (store.Result, error) {
	return s.Store.Change(ctx, by, store.Options{}, store.Change{
		Key: state.Key{Kind: object.KindNode, Name: name}, MustExist: true,
		Edit: func(live object.Object) (object.Object, error) { return live, edit(live.(*corev1.Node)) },
	})
}

// drainGrace extends the leader's deadline beyond the caller's, so that the caller can still report
// why Pods remain on the node.
const drainGrace = 2 * time.Second

// hasOtherNode reports whether any other node accepts Pods.
func (s *Server) hasOtherNode(name string) bool {
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if n, err := object.Decode[corev1.Node](row); err == nil && n.Name != name && core.NodeStatus(n) == "Ready" && s.drainPenalty(n.Name) == 0 {
			return true
		}
	}
	return false
}

// checkAllManaged returns an error if the node runs a Pod that no controller would recreate. If
// volumes is set, a Pod that moves together with its volumes is accepted, because the move
// recreates it.
func (c *ClusterHandler) checkAllManaged(node string, volumes bool) error {
	pods, err := c.Pods("", object.NodeIndex(node), nil)
	if err != nil {
		return err
	}
	for _, p := range pods {
		if object.OnDrain(p) == kind.DrainForces && p.DeletionTimestamp == nil && !core.PodFinished(p) && (!volumes || !c.movesWithData(p)) && !c.movesWithMirrors(p) {
			return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe,
				fmt.Sprintf(`delete it first with "skein delete pod %s -n %s", or use --force to delete all such Pods`, p.Name, p.Namespace),
				"pod %s/%s has no controller and would not be recreated on another node; nothing was changed", p.Namespace, p.Name)
		}
	}
	return nil
}

// transferLeadership makes another voter the leader and returns its name, or "" if no voter can
// take over.
func (s *Server) transferLeadership(ctx context.Context) string {
	members, _, err := s.Cfg.Consensus.Members()
	if err != nil {
		return ""
	}
	health := s.Cfg.Peers.Health()
	slices.SortStableFunc(members, func(a, b consensus.Member) int { return s.drainPenalty(a.Name) - s.drainPenalty(b.Name) })
	for _, m := range members {
		if !m.Voter || m.Name == s.Cfg.Name || health[m.Name].State != "alive" || s.Diagnoser.Unresponsive(m.Name) {
			continue
		}
		if err := s.Cfg.Consensus.TransferLeadership(ctx, m.Name); err != nil {
			s.Log.Warn("failed to transfer leadership", "node", m.Name, "err", err)
			continue
		}
		return m.Name
	}
	return ""
}

// drainPenalty returns 1 for a node that is unknown, cordoned or being drained, and 0 otherwise.
// Such nodes sort last as candidates for leadership.
func (s *Server) drainPenalty(name string) int {
	if n, ok := s.Node(name); !ok || n.Spec.Unschedulable || n.Annotations[object.AnnotationDrain] != "" {
		return 1
	}
	return 0
}

// drain tracks the progress of a drain for one client.
type drain struct {
	*ClusterHandler
	node             string
	request          *object.DrainRequest
	start            time.Time
	seen             map[string]*corev1.Pod // Pods seen on the node, by UID
	initialAvailable map[state.Key]int32    // available replicas of each Deployment when first seen
	deployments      map[state.Key]cachedDeployment
	remaining        []*corev1.Pod
	daemonPods       int        // Pods that belong on the node, such as DaemonSet Pods
	pinned           pinnedPods // remaining Pods that cannot move because their data is here
	stuckSince       time.Time  // when all remaining Pods became stuck; zero if any can move
	awaitsDNS        bool       // visitors may still be sent to the node
	awaitsSnapshots  bool       // another node is receiving snapshots that only this one has
	reporter         *diagnose.Reporter
}

// cachedDeployment is a Deployment and the row it was decoded from.
type cachedDeployment struct {
	row        *state.Row
	deployment *appsv1.Deployment
}

func (d *drain) follow(ctx context.Context, timeout time.Duration) error {
	watch := d.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPod}, state.Selector{Kind: object.KindDeployment}, state.Selector{Kind: object.KindNode}, state.Selector{Kind: object.KindVolumeState}, state.Selector{Kind: object.KindAddressPool})
	defer watch.Close()
	timer := time.NewTimer(timeout - time.Since(d.start))
	defer timer.Stop()
	for {
		evalStart := time.Now()
		s, err := d.progress()
		took := time.Since(evalStart)
		if err != nil {
			return err
		}
		if err := d.awaitSnapshots(&s); err != nil {
			return err
		}
		if route := d.leavingRoute(); s.Done && s.Error == "" && route != "" {
			s.Done = false
			s.Summary = s.Summary + "; " + route
		}
		if s.Done {
			if err := d.clearRequest(ctx); err != nil {
				return err
			}
		}
		if err := d.reporter.Report(s); err != nil || s.Done {
			return err
		}
		backend.Pace(ctx, took)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		case <-d.tick(): // Raft membership and the expiry of DNS records cannot be watched
		case <-timer.C:
			if err := d.clearRequest(ctx); err != nil {
				return err
			}
			return d.reporter.Send(d.timeoutResponse(s, timeout))
		}
		if !d.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "the drain continues; run the command again to follow it", "this node is no longer the leader")
		}
	}
}

// routeTimeout limits how long a node that is shutting down waits for a provider.
const routeTimeout = 30 * time.Second

// leavingRoute describes an address whose visitors still arrive at the node, or returns "".
func (d *drain) leavingRoute() string {
	if d.request.Reason == object.ReasonShutdown && time.Since(d.start) > routeTimeout {
		return ""
	}
	return routernet.RouteLeaving(d.Cfg.Consensus.Store(), d.node)
}

func (d *drain) tick() <-chan time.Time {
	if d.request.Reason != object.ReasonShutdown && !d.awaitsDNS {
		return nil
	}
	return time.After(200 * time.Millisecond)
}

// clearRequest removes the drain request from the Node, unless a newer one has replaced it. A
// shutdown request stays until the node is back.
func (d *drain) clearRequest(ctx context.Context) error {
	if d.request.Reason == object.ReasonShutdown {
		return nil
	}
	_, err := d.editNode(ctx, d.Writer(ctx).From(store.FromCluster), d.node, func(node *corev1.Node) error {
		if l, err := core.DrainRequestOf(node); err != nil || l == nil || !l.Until.Equal(d.request.Until) {
			return err
		}
		return core.SetDrainRequest(node, nil)
	})
	return err
}

// emptyText returns the summary for a node from which all evictable Pods are gone.
func (d *drain) emptyText() string {
	if d.daemonPods == 0 {
		return "node/" + d.node + " is empty"
	}
	return "node/" + d.node + " is empty except for " + backend.Plural(d.daemonPods, "Pod") + " managed by DaemonSets"
}

// progress returns the current state of the drain.
func (d *drain) progress() (diagnose.Progress, error) {
	node, ok := d.ClusterHandler.Node(d.node)
	if !ok {
		return diagnose.Progress{}, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: d.node})
	}
	pods, err := d.Pods("", object.NodeIndex(d.node), nil)
	if err != nil {
		return diagnose.Progress{}, err
	}
	d.remaining = nil
	d.daemonPods = 0
	for _, p := range pods {
		switch {
		case core.PodFinished(p):
		case object.OnDrain(p) == kind.DrainLeaves:
			d.daemonPods++
		default:
			d.remaining = append(d.remaining, p)
		}
	}
	onNode := map[string]bool{}
	for _, p := range d.remaining {
		onNode[string(p.UID)] = true
		d.seen[string(p.UID)] = p
	}
	moved := make([]*corev1.Pod, 0, len(d.seen))
	var s diagnose.Progress
	for uid, p := range d.seen {
		moved = append(moved, p)
		if !onNode[uid] {
			s.Lines = append(s.Lines, "pod/"+p.Name+" evicted")
		}
	}
	slices.Sort(s.Lines)
	degraded, err := d.degradedDeployments(moved)
	if err != nil {
		return diagnose.Progress{}, err
	}
	blocked, permanent, stuck := d.blockers()
	volumes, err := d.remainingVolumes()
	if err != nil {
		return diagnose.Progress{}, err
	}
	s.Lines = slices.Concat(s.Lines, d.pinned.lines, blocked)
	if stuck < len(d.remaining) {
		d.stuckSince = time.Time{}
	} else if d.stuckSince.IsZero() {
		d.stuckSince = time.Now()
	}
	s.Summary = fmt.Sprintf("%d of %s still on %s", len(d.remaining), backend.Plural(len(d.seen), "Pod"), d.node)
	switch {
	case len(d.remaining) == 0 && len(degraded) == 0 && d.awaitsVoteTransfer():
		s.Summary = d.emptyText() + "; waiting for another node to take over as voter"
	case len(d.remaining) == 0 && volumes != "":
		s.Summary = "no Pods remain on " + d.node + "; still moving the data of " + volumes
	case len(d.remaining) == 0 && len(degraded) == 0:
		s.Summary = d.emptyText()
		s.Done = true
		d.awaitDNS(&s, node)
	case len(d.remaining) == 0:
		s.Summary = d.emptyText() + "; waiting for " + strings.Join(degraded, ", ")
	case d.request.Reason == object.ReasonDrain && !node.Spec.Unschedulable:
		s.Done = true
		s.ExitCode = backend.ExitFailed
		s.Error = fmt.Sprintf("node %s was uncordoned during the drain; %s on it", d.node, podsRemain(len(d.remaining)))
	case d.request.Reason == object.ReasonShutdown && !d.stuckSince.IsZero() && (d.pinned.count() == len(d.remaining) && volumes == "" || time.Since(d.stuckSince) > stuckTimeout):
		s.Done = true
		s.Summary = fmt.Sprintf("%s on %s and will stop when the node shuts down: no other node can take over", podsRemain(len(d.remaining)), d.node)
	case permanent == len(d.remaining) && volumes == "":
		s.Done = true
		s.ExitCode = backend.ExitUnsafe
		s.Error = fmt.Sprintf("%s on %s, which is cordoned: %s", podsRemain(len(d.remaining)), d.node, strings.Join(append(d.pinned.reasons(d.node), blocked...), "; "))
		if d.pinned.count() == len(d.remaining) {
			s.Hint = `cancel the drain with "skein node uncordon ` + d.node + `"`
			return s, nil
		}
		s.Hint = "change the PodDisruptionBudget to allow one disruption, delete the Pod yourself, or " +
			"cancel the drain with \"skein node uncordon " + d.node + `"`
	}
	return s, nil
}

// awaitDNS keeps the drain of an empty node going while DNS may still send visitors to the node. A
// host that is already shutting down does not wait.
func (d *drain) awaitDNS(s *diagnose.Progress, node *corev1.Node) {
	if d.request.Reason == object.ReasonShutdown {
		return
	}
	departure := zones.DepartureOf(d.Cfg.Consensus.Store(), d.node, d.Cfg.Now())
	d.awaitsDNS = departure.Waits(time.Since(d.start))
	switch {
	case d.awaitsDNS && !node.Spec.Unschedulable:
		s.ExitCode = backend.ExitFailed
		s.Error = "node " + d.node + " was uncordoned during the drain, and returns to the DNS records"
	case d.awaitsDNS:
		s.Summary = s.Summary + "; " + departure.Reason
		s.Done = false
	case departure.Warning != "":
		s.Lines = append(s.Lines, "warning: "+departure.Warning)
	}
}

// awaitsVoteTransfer reports whether the node is shutting down and is still a voter that another
// node could replace.
func (d *drain) awaitsVoteTransfer() bool {
	if d.request.Reason != object.ReasonShutdown || time.Since(d.start) > voteTransferTimeout {
		return false
	}
	return d.canTransferVote(d.node)
}

// stuckTimeout is how long the drain of a node that is shutting down waits when none of the
// remaining Pods can run elsewhere.
const stuckTimeout = 3 * time.Second

func podsRemain(n int) string {
	if n == 1 {
		return "1 Pod remains"
	}
	return fmt.Sprintf("%d Pods remain", n)
}

// blockers describes what blocks each remaining Pod. Pinned Pods are recorded in d.pinned instead.
// permanent counts the Pods that are blocked permanently, and stuck counts all Pods that cannot
// currently run elsewhere.
func (d *drain) blockers() (lines []string, permanent, stuck int) {
	d.pinned = pinnedPods{}
	for _, p := range d.remaining {
		c := object.EvictionCondition(p)
		if p.DeletionTimestamp != nil {
			continue
		}
		if v := d.localVolume(p); v != nil {
			if !d.request.Volumes && !d.movesWithMirrors(p) || storage.IsManual(v) {
				d.pinned.add(p, v)
				permanent++
				stuck++
				continue
			}
			text, moving := d.moveProgress(p, v)
			if text != "" {
				lines = append(lines, text)
			}
			if !moving {
				stuck++
			}
			continue
		}
		if c == nil {
			if object.OnDrain(p) == kind.DrainForces {
				stuck++ // no controller would recreate it
			}
			continue
		}
		_, block, _ := core.EvictionOf(p)
		reason := block.Message
		switch block.Reason {
		case core.BlockedPermanently:
			permanent++
			stuck++
		case core.BlockedByRoom:
			stuck++
		}
		if reason == "" {
			reason = d.unscheduledReplacement(p)
			if reason != "" {
				stuck++
			}
		}
		if reason != "" {
			lines = append(lines, "pod/"+p.Name+" cannot move: "+reason)
		}
	}
	return lines, permanent, stuck
}

// unscheduledReplacement returns why the replacement of an evicted Pod is not scheduled, or "".
func (d *drain) unscheduledReplacement(evicted *corev1.Pod) string {
	name := object.DeploymentOf(evicted)
	if name == "" {
		return ""
	}
	waiting, err := d.Pods(evicted.Namespace, object.NodeIndex(""), nil)
	if err != nil {
		return ""
	}
	for _, p := range waiting {
		if c := core.PodCondition(p, corev1.PodScheduled); c.Status == corev1.ConditionFalse && object.DeploymentOf(p) == name {
			return "its replacement cannot be scheduled: " + c.Message
		}
	}
	return ""
}

// timeoutResponse reports which Pods remain at the deadline, and why.
func (d *drain) timeoutResponse(s diagnose.Progress, timeout time.Duration) *skeinv1.AwaitResponse {
	out := &skeinv1.AwaitResponse{
		Done: true, ExitCode: backend.ExitPending, Summary: s.Summary, Error: s.Summary + " after " + diagnose.FormatDuration(timeout),
		Hint: `list the Pods with "skein get pods -A --field-selector spec.nodeName=` + d.node + "\"; the node stays cordoned",
	}
	if route := d.leavingRoute(); len(d.remaining) == 0 && route != "" {
		out.Error = "node/" + d.node + " is not drained after " + diagnose.FormatDuration(timeout) + ": " + route
		out.Hint = `run "skein describe addresspools" to see the routes; the node stays cordoned`
	}
	if d.awaitsDNS || d.awaitsSnapshots {
		out.Hint = "run the command again, or with a longer --timeout; the node stays cordoned"
	}
	blocked, permanent, _ := d.blockers()
	blocked = append(d.pinned.reasons(d.node), blocked...)
	if len(blocked) > 0 {
		out.Error += "; " + strings.Join(blocked[:min(len(blocked), 3)], "; ")
	}
	if permanent > 0 {
		out.ExitCode = backend.ExitUnsafe
	}
	return out
}

// degradedDeployments lists the Deployments that own any of pods and have fewer available replicas
// than before the drain.
func (d *drain) degradedDeployments(pods []*corev1.Pod) ([]string, error) {
	var out []string
	seen := map[state.Key]bool{}
	for _, p := range pods {
		key := state.Key{Kind: object.KindDeployment, Namespace: p.Namespace, Name: object.DeploymentOf(p)}
		row, ok := d.Cfg.Consensus.Store().Get(key)
		if !ok || seen[key] {
			continue
		}
		seen[key] = true
		last := d.deployments[key]
		if last.row != row {
			deploy, err := object.Decode[appsv1.Deployment](row)
			if err != nil {
				return nil, err
			}
			last = cachedDeployment{row, deploy}
			d.deployments[key] = last
		}
		deploy := last.deployment
		available := deploy.Status.AvailableReplicas
		if _, known := d.initialAvailable[key]; !known {
			d.initialAvailable[key] = available
		}
		if want := deploy.Spec.Replicas; want != nil && available < min(*want, d.initialAvailable[key]) {
			out = append(out, fmt.Sprintf("deployment/%s (%d of %d ready)", deploy.Name, available, *want))
		}
	}
	slices.Sort(out)
	return out, nil
}
