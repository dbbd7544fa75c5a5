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
	"github.com/skein-dev/skein/agent/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Drain keeps new Pods off a node and has those that run there replaced elsewhere. What
// is wanted stands in the Node, and the leader acts on it: so it goes on when the
// leader changes or whoever asked is gone, and asking again only follows it. What has
// not moved by the deadline stays.
func (c *ClusterHandler) Drain(ctx context.Context, req *skeinv1.DrainRequest, stream skeinv1connect.ClusterServiceDrainServerStream) error {
	name := req.GetNode()
	if own, ok := strings.CutPrefix(backend.CallerFrom(ctx).Name, "root@"); req.GetShutdown() && backend.CallerFrom(ctx).Local && ok && (name == "" || name == own) {
		name = own // whoever can end a machine may say so
	} else if err := backend.Need(ctx, backend.RoleAdmin); err != nil {
		return err
	}
	ref := &skeinv1.ObjectRef{Kind: "node", Name: name}
	if _, ok := c.Node(name); !ok {
		return backend.NoSuchObject(ref)
	}
	if !req.GetForce() && !req.GetShutdown() {
		if err := c.allOwned(name, req.GetVolumes()); err != nil {
			return err
		}
	}
	if req.GetShutdown() && !c.elsewhere(name) {
		return stream.Send(&skeinv1.AwaitResponse{Summary: "no other node takes Pods: those of node/" + name + " end with its machine", Done: true})
	}
	if req.GetVolumes() && c.Cfg.Format != nil && c.Cfg.Format() < storage.FormatVolumeCopies {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "upgrade every node first, or drain without --move-volumes",
			"a node has an older build, which knows nothing of moves; nothing was changed")
	}
	timeout := time.Duration(req.GetTimeoutMs()) * time.Millisecond
	if timeout <= 0 {
		timeout = diagnose.DefaultAwaitTimeout
	}
	leaving := &object.DrainRequest{Reason: object.ReasonDrain, Force: req.GetForce(), Volumes: req.GetVolumes(), Until: c.Cfg.Now().Add(timeout + leaderLate).UTC().Truncate(time.Millisecond)}
	if req.GetShutdown() {
		leaving.Reason = object.ReasonShutdown
	}
	if err := c.change(ctx, ref, func(obj object.Object) error {
		node := obj.(*corev1.Node) //nolint:forcetypeassert // decoded as its kind
		if !req.GetShutdown() {
			node.Spec.Unschedulable = true
		}
		return core.SetDrainRequest(node, leaving)
	}); err != nil {
		return err
	}
	d := &drain{ClusterHandler: c, node: name, leaving: leaving, begun: time.Now(), seen: map[string]*corev1.Pod{}, before: map[state.Key]int32{}, read: map[state.Key]readDeployment{}, told: &diagnose.Reporter{Send: stream.Send, Seen: map[string]bool{}}}
	if err := stream.Send(&skeinv1.AwaitResponse{Line: "node/" + name + " takes no new Pods"}); err != nil {
		return err
	}
	if name == c.Cfg.Name {
		if to := c.handOver(ctx); to != "" {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "the drain goes on; ask again to follow it", "node %s leads now instead of %s", to, name)
		}
	}
	if err := d.copyImages(ctx, timeout); err != nil {
		return err
	}
	return d.follow(ctx, timeout)
}

// leaderLate is how much longer than whoever asked the leader waits, so that who asked
// can say what is left.
const leaderLate = 2 * time.Second

// elsewhere tells whether any other node takes Pods.
func (s *Server) elsewhere(name string) bool {
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if n, err := object.Decode[corev1.Node](row); err == nil && n.Name != name && core.NodeStatus(n) == "Ready" && s.unfit(n.Name) == 0 {
			return true
		}
	}
	return false
}

// allOwned refuses to empty a node that runs what nobody would make again. What goes with its data
// is made again.
func (c *ClusterHandler) allOwned(node string, volumes bool) error { //nolint:revive // volumes mirrors the request
	pods, err := c.Pods("", object.NodeIndex(node), nil)
	if err != nil {
		return err
	}
	for _, p := range pods {
		if object.OnDrain(p) == kind.DrainForces && p.DeletionTimestamp == nil && !core.PodFinished(p) && (!volumes || !c.leavesWithData(p)) {
			return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe,
				fmt.Sprintf("delete it first with \"skein delete pod %s -n %s\", or with all others like it by --force", p.Name, p.Namespace),
				"pod %s/%s belongs to no Deployment, so nothing would run it elsewhere; nothing was changed", p.Namespace, p.Name)
		}
	}
	return nil
}

// handOver makes another voter lead, and returns its name; empty if none can.
func (s *Server) handOver(ctx context.Context) string {
	members, _, err := s.Cfg.Consensus.Members()
	if err != nil {
		return ""
	}
	health := s.Cfg.Peers.Health()
	slices.SortStableFunc(members, func(a, b consensus.Member) int { return s.unfit(a.Name) - s.unfit(b.Name) })
	for _, m := range members {
		if !m.Voter || m.Name == s.Cfg.Name || health[m.Name].State != "alive" || s.Diagnoser.Unresponsive(m.Name) {
			continue
		}
		if err := s.Cfg.Consensus.TransferLeadership(ctx, m.Name); err != nil {
			s.Log.Warn("leadership is not handed over", "node", m.Name, "err", err)
			continue
		}
		return m.Name
	}
	return ""
}

// unfit is 1 for a node that is cordoned or about to go itself.
func (s *Server) unfit(name string) int {
	if n, ok := s.Node(name); !ok || n.Spec.Unschedulable || n.Annotations[object.AnnotationDrain] != "" {
		return 1
	}
	return 0
}

// A drain is one that somebody follows.
type drain struct {
	*ClusterHandler
	node     string
	leaving  *object.DrainRequest
	begun    time.Time
	seen     map[string]*corev1.Pod // Pods that were there, by uid
	before   map[state.Key]int32    // how many Pods of their Deployments were available when first seen
	read     map[state.Key]readDeployment
	left     []*corev1.Pod
	stays    int       // Pods that belong to the node, as those of DaemonSets do
	anchored anchored  // those of them that stay for their data
	stuck    time.Time // since when nothing that is left could run elsewhere; zero: something may
	told     *diagnose.Reporter
}

// A readDeployment is a Deployment and the row that it was read from.
type readDeployment struct {
	row        *state.Row
	deployment *appsv1.Deployment
}

func (d *drain) follow(ctx context.Context, timeout time.Duration) error {
	watch := d.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPod}, state.Selector{Kind: object.KindDeployment}, state.Selector{Kind: object.KindNode}, state.Selector{Kind: object.KindVolumeState})
	defer watch.Close()
	timer := time.NewTimer(timeout - time.Since(d.begun))
	defer timer.Stop()
	for {
		began := time.Now()
		s, err := d.progress()
		took := time.Since(began)
		if err != nil {
			return err
		}
		if s.Done {
			if err := d.clearRequest(ctx); err != nil {
				return err
			}
		}
		if err := d.told.Report(s); err != nil || s.Done {
			return err
		}
		backend.Rest(ctx, took)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		case <-d.tick(): // votes are no objects
		case <-timer.C:
			if err := d.clearRequest(ctx); err != nil {
				return err
			}
			return d.told.Send(d.tooLate(s, timeout))
		}
		if !d.Cfg.Consensus.IsLeader() {
			return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "the drain goes on; ask again to follow it", "this node leads no more")
		}
	}
}

func (d *drain) tick() <-chan time.Time {
	if d.leaving.Reason != object.ReasonShutdown {
		return nil
	}
	return time.After(200 * time.Millisecond)
}

// clearRequest takes back that Pods are to leave, unless somebody has asked for it anew. Of a
// machine that goes down it stays until that is back.
func (d *drain) clearRequest(ctx context.Context) error {
	if d.leaving.Reason == object.ReasonShutdown {
		return nil
	}
	return d.change(ctx, &skeinv1.ObjectRef{Kind: "node", Name: d.node}, func(obj object.Object) error {
		node := obj.(*corev1.Node) //nolint:forcetypeassert // decoded as its kind
		if l, err := core.DrainRequestOf(node); err != nil || l == nil || !l.Until.Equal(d.leaving.Until) {
			return err
		}
		return core.SetDrainRequest(node, nil)
	})
}

// emptyText says that all Pods have left that are to.
func (d *drain) emptyText() string {
	if d.stays == 0 {
		return "node/" + d.node + " is empty"
	}
	return "node/" + d.node + " is empty but for " + backend.Plural(d.stays, "Pod") + " of DaemonSets"
}

// progress sees how far the drain is.
func (d *drain) progress() (diagnose.Progress, error) {
	node, ok := d.ClusterHandler.Node(d.node)
	if !ok {
		return diagnose.Progress{}, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: d.node})
	}
	pods, err := d.Pods("", object.NodeIndex(d.node), nil)
	if err != nil {
		return diagnose.Progress{}, err
	}
	d.left, d.stays = nil, 0
	for _, p := range pods {
		switch {
		case core.PodFinished(p):
		case object.OnDrain(p) == kind.DrainLeaves:
			d.stays++
		default:
			d.left = append(d.left, p)
		}
	}
	here := map[string]bool{}
	for _, p := range d.left {
		here[string(p.UID)], d.seen[string(p.UID)] = true, p
	}
	moved := make([]*corev1.Pod, 0, len(d.seen))
	var s diagnose.Progress
	for uid, p := range d.seen {
		moved = append(moved, p)
		if !here[uid] {
			s.Lines = append(s.Lines, "pod/"+p.Name+" has left")
		}
	}
	slices.Sort(s.Lines)
	short, err := d.shortDeployments(moved)
	if err != nil {
		return diagnose.Progress{}, err
	}
	held, forGood, stuck := d.blockers()
	volumes, err := d.volumesLeft()
	if err != nil {
		return diagnose.Progress{}, err
	}
	s.Lines = slices.Concat(s.Lines, d.anchored.lines, held)
	if stuck < len(d.left) {
		d.stuck = time.Time{}
	} else if d.stuck.IsZero() {
		d.stuck = time.Now()
	}
	s.Summary = fmt.Sprintf("%d of %s still on %s", len(d.left), backend.Plural(len(d.seen), "Pod"), d.node)
	switch {
	case len(d.left) == 0 && len(short) == 0 && d.keepsVote():
		s.Summary = d.emptyText() + "; waiting for another to have its vote"
	case len(d.left) == 0 && volumes != "":
		s.Summary = "no Pod is on " + d.node + " any more; waiting for the data of " + volumes
	case len(d.left) == 0 && len(short) == 0:
		s.Summary, s.Done = d.emptyText(), true
	case len(d.left) == 0:
		s.Summary = d.emptyText() + "; waiting for " + strings.Join(short, ", ")
	case d.leaving.Reason == object.ReasonDrain && !node.Spec.Unschedulable:
		s.Done, s.ExitCode = true, backend.ExitFailed
		s.Error = fmt.Sprintf("node %s was uncordoned meanwhile; %s there", d.node, podsStay(len(d.left)))
	case d.leaving.Reason == object.ReasonShutdown && !d.stuck.IsZero() && (d.anchored.count() == len(d.left) && volumes == "" || time.Since(d.stuck) > stuckFor):
		s.Done, s.Summary = true, fmt.Sprintf("%s on %s and end with its machine: nothing else would run them", podsStay(len(d.left)), d.node)
	case forGood == len(d.left) && volumes == "":
		s.Done, s.ExitCode = true, backend.ExitUnsafe
		s.Error = fmt.Sprintf("%s on %s, which is cordoned: %s", podsStay(len(d.left)), d.node, strings.Join(append(d.anchored.reasons(d.node), held...), "; "))
		if d.anchored.count() == len(d.left) {
			s.Hint = "\"skein node uncordon " + d.node + "\" takes the drain back"
			return s, nil
		}
		s.Hint = "let the budget allow one Pod to be away, or delete the Pod yourself; \"skein node uncordon " + d.node + "\" takes the drain back"
	}
	return s, nil
}

// voteWithin bounds how long a machine that goes down waits for another to vote in its
// place.
const voteWithin = 15 * time.Second

// keepsVote tells whether the node of a machine that goes down votes and another could.
func (d *drain) keepsVote() bool {
	if d.leaving.Reason != object.ReasonShutdown || time.Since(d.begun) > voteWithin || !d.Votes(d.node) {
		return false
	}
	members, _, err := d.Cfg.Consensus.Members()
	if err != nil {
		return false
	}
	voters, able := 0, 0
	for _, m := range members {
		if m.Voter {
			voters++
		}
	}
	for name, h := range d.Cfg.Peers.Health() {
		if n, ok := d.ClusterHandler.Node(name); ok && name != d.node && h.State == "alive" && n.Labels[object.LabelVoter] != "never" {
			able++
		}
	}
	return able >= voters
}

// stuckFor is how long a machine that goes down waits though nothing that is left fits
// elsewhere.
const stuckFor = 3 * time.Second

func podsStay(n int) string {
	if n == 1 {
		return "1 Pod stays"
	}
	return fmt.Sprintf("%d Pods stay", n)
}

// blockers says of each Pod that is left what keeps it, where anything does, save of those that are
// anchored, and counts those that will never be set free, and all that nothing else would run now.
func (d *drain) blockers() (lines []string, forGood, stuck int) {
	d.anchored = anchored{}
	for _, p := range d.left {
		c := object.EvictionCondition(p)
		if p.DeletionTimestamp != nil {
			continue
		}
		if v := d.dataHere(p); v != nil {
			if !d.leaving.Volumes || storage.ByHand(v) {
				d.anchored.add(p, v)
				forGood++
				stuck++
				continue
			}
			text, coming := d.dataLeaves(p, v)
			if text != "" {
				lines = append(lines, text)
			}
			if !coming {
				stuck++
			}
			continue
		}
		if c == nil {
			if object.OnDrain(p) == kind.DrainForces {
				stuck++ // nobody makes it again
			}
			continue
		}
		_, block, _ := core.EvictionOf(p)
		why := block.Message
		switch block.Reason {
		case core.BlockedForGood:
			forGood++
			stuck++
		case core.BlockedByRoom:
			stuck++
		}
		if why == "" {
			if why = d.unplaced(p); why != "" {
				stuck++
			}
		}
		if why != "" {
			lines = append(lines, "pod/"+p.Name+" stays: "+why)
		}
	}
	return lines, forGood, stuck
}

// unplaced tells why a Pod that is to stand in for another runs nowhere yet.
func (d *drain) unplaced(evicted *corev1.Pod) string {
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
			return "no other node takes its replacement: " + c.Message
		}
	}
	return ""
}

// tooLate says what is left at the deadline, and why.
func (d *drain) tooLate(s diagnose.Progress, timeout time.Duration) *skeinv1.AwaitResponse {
	out := &skeinv1.AwaitResponse{
		Done: true, ExitCode: backend.ExitPending, Summary: s.Summary, Error: s.Summary + " after " + diagnose.FormatDuration(timeout),
		Hint: "see them with \"skein get pods -A --field-selector spec.nodeName=" + d.node + "\"; the node stays cordoned",
	}
	held, forGood, _ := d.blockers()
	if held = append(d.anchored.reasons(d.node), held...); len(held) > 0 {
		out.Error += "; " + strings.Join(held[:min(len(held), 3)], "; ")
	}
	if forGood > 0 {
		out.ExitCode = backend.ExitUnsafe
	}
	return out
}

// shortDeployments lists the Deployments of Pods that have fewer available than before.
func (d *drain) shortDeployments(pods []*corev1.Pod) ([]string, error) {
	var out []string
	seen := map[state.Key]bool{}
	for _, p := range pods {
		key := state.Key{Kind: object.KindDeployment, Namespace: p.Namespace, Name: object.DeploymentOf(p)}
		row, there := d.Cfg.Consensus.Store().Get(key)
		if !there || seen[key] {
			continue
		}
		seen[key] = true
		last := d.read[key]
		if last.row != row {
			deploy, err := object.Decode[appsv1.Deployment](row)
			if err != nil {
				return nil, err
			}
			last = readDeployment{row, deploy}
			d.read[key] = last
		}
		deploy := last.deployment
		have := deploy.Status.AvailableReplicas
		if _, known := d.before[key]; !known {
			d.before[key] = have
		}
		if want := deploy.Spec.Replicas; want != nil && have < min(*want, d.before[key]) {
			out = append(out, fmt.Sprintf("deployment/%s (%d of %d ready)", deploy.Name, have, *want))
		}
	}
	slices.Sort(out)
	return out, nil
}
