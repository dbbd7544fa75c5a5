package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Overview is the summary of the cluster that "skein status" prints as text or JSON.
type Overview struct {
	Leader    string             `json:"leader"`
	Voters    []string           `json:"voters"`
	Survives  int                `json:"survives"` // voter failures that the cluster can tolerate
	Nodes     []NodeOverview     `json:"nodes"`
	Pods      PodOverview        `json:"pods"`
	Throttles []backend.Throttle `json:"brakes"`   // actions that the leader is delaying
	Summaries []string           `json:"troubles"` // the Summary of each problem
	Problems  []Problem          `json:"problems"`
	Notes     []string           `json:"notes,omitempty"`   // information that needs no action
	AgeMillis int64              `json:"ageMs,omitempty"`   // -1 if unknown
	Partial   string             `json:"partial,omitempty"` // why this overview is incomplete
	// Namespaces is set if the overview covers only these namespaces, and therefore no nodes.
	Namespaces []string `json:"namespaces,omitempty"`
	// Warnings describe risks that may be intended. They are not problems, so they neither fail
	// "skein status --check" nor reach notification targets.
	Warnings []string `json:"warnings,omitempty"`
	// UnknownVolumes counts the volumes among the Warnings whose data a claim may be missing.
	UnknownVolumes int `json:"unknownVolumes,omitempty"`
	// Notices are the recent events among the Notes that notification targets receive once.
	Notices []Problem `json:"-"`
	// Expected has the problems that a planned pause explains, and the notices that are not due. They
	// neither begin nor end an incident.
	Expected []Problem `json:"-"`
	// EarlyProblems and EarlyNotices are too young to be reported, except with a related problem.
	EarlyProblems []Problem `json:"-"`
	EarlyNotices  []Problem `json:"-"`
	// Abridged is true if a note stands for several that the JSON form lists.
	Abridged bool `json:"-"`

	isNamespace func(string) bool

	routers  routerSet
	projects map[string]*release.History // by namespace
	impaired []string                    // voters that are up but not voting, as in "n3: its disk is read-only"
	damaged  []string                    // voters whose Raft log is damaged
	electing bool                        // there is no leader, but enough voters are up to elect one
}

// NodeOverview describes one node in an Overview.
type NodeOverview struct {
	Name    string  `json:"name"`
	Status  string  `json:"status"`
	Role    string  `json:"role"` // leader, voter or empty
	Address string  `json:"address"`
	Pods    int     `json:"pods"`
	CPU     float64 `json:"cpu"`    // gossiped usage, from 0 to 1
	Memory  float64 `json:"memory"` // usage, from 0 to 1
	Disk    float64 `json:"disk"`
	Heard   bool    `json:"heard"` // alive according to gossip
}

// PodOverview counts the Pods in the cluster.
type PodOverview struct {
	Desired int `json:"wanted"`
	Ready   int `json:"ready"` // out of Desired; in a partial overview, out of Total
	Total   int `json:"total"`
}

// Overview summarizes the cluster. The caller must set AgeMillis.
func (dg *Diagnoser) Overview(ctx context.Context) (*Overview, error) {
	o := &Overview{Leader: dg.Cfg.Consensus.Leader(), Problems: []Problem{}, Voters: []string{}, Throttles: []backend.Throttle{}, Partial: dg.PartialNote()}
	voters := map[string]bool{}
	if members, _, err := dg.Cfg.Consensus.Members(); err == nil {
		for _, m := range members {
			if m.Voter {
				voters[m.Name] = true
			}
		}
	}
	if dg.FromReplica {
		for name, h := range dg.Cfg.Peers.Health() {
			if h.Voter {
				voters[name] = true
			}
		}
	}
	o.Voters = slices.Sorted(maps.Keys(voters))
	if dg.Cfg.Throttles != nil {
		o.Throttles = append(o.Throttles, dg.Cfg.Throttles()...)
	}
	silent := dg.silentNodes()
	store := dg.Cfg.Consensus.Store()
	all := func(kind string) []*state.Row { return store.List(kind, "", "") }
	perNode, err := dg.summarize(o, silent, all)
	if err != nil {
		return nil, err
	}
	if err := dg.addReleases(ctx, o, all(release.KindHistory)); err != nil {
		return nil, err
	}
	if err := dg.addKills(ctx, o); err != nil {
		return nil, err
	}
	if problem := cmp.Or(routernet.AddressProblem(store), routernet.ExclusionProblem(store)); problem != "" {
		o.add(clusterProblem("router", "skein router status", problem))
	}
	if err := dg.summarizeIngresses(o, all(object.KindIngress)); err != nil {
		return nil, err
	}
	if err := dg.addFailingRoutes(ctx, o); err != nil {
		return nil, err
	}
	health := dg.Cfg.Peers.Health()
	down := 0
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Shared[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		staying, err := dg.taintProblems(ctx, node)
		if err != nil {
			return nil, err
		}
		o.add(staying...)
		dg.addLogRepair(o, node)
		h := health[node.Name]
		n := NodeOverview{
			Name: node.Name, Status: core.NodeStatus(node), Address: node.Annotations[object.AnnotationAdvertise],
			Pods: perNode[node.Name], CPU: h.CPU, Memory: h.Memory, Disk: h.Disk, Heard: h.State == "alive",
		}
		switch {
		case n.Status != "Ready" || node.Name == dg.Cfg.Name:
		case o.Leader == "" && !n.Heard:
			n.Status = "Unknown"
		case h.State == "suspect":
			n.Status = "Suspect"
			o.add(nodeProblem(node.Name, core.TopicNodeDown, "node "+node.Name+" is suspect: it is missing heartbeats"))
		case h.State == "dead", h.State == "agent-gone":
			text := "node " + node.Name + " is connected to the leader but does not respond over UDP; check for a firewall between the nodes"
			o.add(nodeProblem(node.Name, "gossip", text).withRemedy("skein doctor net"))
		}
		if n.Status == "Ready" && awaitsSelfTest(node) {
			o.Warnings = append(o.Warnings, "node "+node.Name+` has not passed its first network self-test yet; "skein doctor net" shows whether a firewall blocks its Pods`)
		}
		if h.Overloaded && n.Heard {
			o.Warnings = append(o.Warnings, "node "+node.Name+" is short of CPU, so failovers can take several seconds longer")
		}
		switch {
		case node.Name == o.Leader:
			n.Role = "leader"
		case voters[node.Name]:
			n.Role = "voter"
		}
		if n.Role != "" && !dg.checkVoter(o, node, countsTowardQuorum(node, n.Heard || node.Name == dg.Cfg.Name)) {
			down++
		}
		o.Nodes = append(o.Nodes, n)
	}
	o.Survives = max(0, (len(voters)-1)/2-down)
	if dg.Cfg.FormatHeldBack != nil {
		if reason := dg.Cfg.FormatHeldBack(); reason != "" {
			o.add(clusterProblem("format", "skein get nodes -o wide", reason))
		}
	}
	lost, err := dg.lostVolumes()
	if err != nil {
		return nil, err
	}
	o.add(append(lost, dg.finalizerProblems()...)...)
	o.add(dg.webhookProblems()...)
	o.add(dg.apiServiceProblems()...)
	if reason, err := dg.replicaProblems(len(o.Nodes) - 1); err != nil {
		return nil, err
	} else if reason != "" {
		o.add(clusterProblem("replicas", "skein volume ls -A", reason).causedBy(o.downNodes()...))
	}
	if err := dg.addMirrors(ctx, o); err != nil {
		return nil, err
	}
	dg.addLongFreezes(o)
	if err := dg.addDirectoryFailovers(o); err != nil {
		return nil, err
	}
	problems, notes, err := dg.images.ImageStatus()
	if err != nil {
		return nil, err
	}
	for _, text := range problems {
		o.add(clusterProblem("images", "skein image ls", text).causedBy(o.downNodes()...))
	}
	o.Notes = append(append(o.Notes, notes...), dg.bindingNotes()...)
	dg.addZoneProblems(ctx, o)
	if err := dg.addNotificationProblems(ctx, o); err != nil {
		return nil, err
	}
	if err := dg.addBackupScheduleProblems(ctx, o); err != nil {
		return nil, err
	}
	if err := dg.addPausedVolumeBackups(o); err != nil {
		return nil, err
	}
	if err := dg.addProjectCopies(o); err != nil {
		return nil, err
	}
	if err := dg.addDockerProjects(o); err != nil {
		return nil, err
	}
	if err := dg.addProjectNetworks(o); err != nil {
		return nil, err
	}
	if err := dg.addDegradedPorts(o); err != nil {
		return nil, err
	}
	if err := dg.addRecovery(o); err != nil {
		return nil, err
	}
	if err := dg.addOperation(o); err != nil {
		return nil, err
	}
	if err := dg.addOldMirrorProcesses(o); err != nil {
		return nil, err
	}
	o.addUnknownVolumes(dg.rankedUnknownVolumes())
	remains, err := dg.quarantineNotes()
	if err != nil {
		return nil, err
	}
	failovers, err := dg.failoverNotes()
	if err != nil {
		return nil, err
	}
	o.Notes = append(append(o.Notes, remains...), failovers...)
	if dg.Cfg.Placement != nil {
		o.Notes = append(o.Notes, dg.Cfg.Placement.SpreadNotes()...)
	}
	damagedLogs := dg.findDamagedLogs(ctx, o)
	if o.Leader == "" {
		if reason := silentNodesWarning(silent); reason != "" {
			o.Problems = append([]Problem{clusterProblem("contact", "", reason).causedBy(quorumID)}, o.Problems...)
		}
		o.Problems = append(dg.noLeader(o), o.Problems...)
	}
	o.Problems = append(damagedLogs, o.Problems...)
	dg.conclude(o)
	return o, nil
}

// NamespaceOverview summarizes the objects in some namespaces that the caller may list. The caller
// must set AgeMillis.
func (dg *Diagnoser) NamespaceOverview(ctx context.Context, namespaces []string) (*Overview, error) {
	o := &Overview{
		Namespaces: namespaces, Leader: dg.Cfg.Consensus.Leader(),
		Problems: []Problem{}, Voters: []string{}, Nodes: []NodeOverview{}, Throttles: []backend.Throttle{},
	}
	if o.Leader == "" {
		o.add(dg.noLeader(o)[0])
	}
	visible := func(kind string) (rows []*state.Row) {
		for _, namespace := range namespaces {
			if dg.Allowed(ctx, authz.OnKey("list", state.Key{Kind: kind, Namespace: namespace})) {
				rows = append(rows, dg.Cfg.Consensus.Store().List(kind, namespace, "")...)
			}
		}
		return rows
	}
	if _, err := dg.summarize(o, dg.silentNodes(), visible); err != nil {
		return nil, err
	}
	if err := dg.addReleases(ctx, o, dg.visibleHistories(ctx, namespaces)); err != nil {
		return nil, err
	}
	if err := dg.addKills(ctx, o); err != nil {
		return nil, err
	}
	if err := dg.summarizeIngresses(o, visible(object.KindIngress)); err != nil {
		return nil, err
	}
	dg.addUnconfirmed(o, visible(object.KindPersistentVolumeClaim))
	if err := dg.addProjectCopies(o); err != nil {
		return nil, err
	}
	if err := dg.addDockerProjects(o); err != nil {
		return nil, err
	}
	if err := dg.addProjectNetworks(o); err != nil {
		return nil, err
	}

	routers, err := dg.recentRequests(ctx)
	if err != nil {
		return nil, err
	}
	visibleOwner := func(owner state.Key) bool {
		return slices.Contains(namespaces, owner.Namespace) && dg.Allowed(ctx, authz.OnKey("list", state.Key{Kind: owner.Kind, Namespace: owner.Namespace}))
	}
	if err := dg.addSiteErrors(o, routers, visibleOwner); err != nil {
		return nil, err
	}

	dg.conclude(o)
	return o, nil
}

// checkVoter reports whether a voter counts toward the quorum. If the voter does not count,
// checkVoter adds the cause to o, unless the node is simply down.
func (dg *Diagnoser) checkVoter(o *Overview, node *corev1.Node, up bool) bool {
	fault := writeFault(dg.withPressure(node))
	unresponsive := dg.Unresponsive(node.Name)
	switch {
	case fault != "":
	case !up:
		return false
	case core.StuckDisk(node) == core.DiskHangs && (unresponsive || !dg.Cfg.Consensus.IsLeader()):
		fault = "its disk is hung" // a voter that still responds has its log on another disk
	case unresponsive:
		fault = "it is not responding to the leader"
		text := "node " + node.Name + " is a voter but is not responding to the leader's Raft messages; check its agent's log"
		o.add(nodeProblem(node.Name, "raft", text).causedBy(nodeDownID(node.Name)))
	default:
		return true
	}
	o.impaired = append(o.impaired, node.Name+": "+fault)
	return false
}

// unresponsiveAfter is how long a member may leave the leader's heartbeats unanswered before it
// counts as unresponsive. The leader sends several heartbeats per second, and a slow disk does not
// delay the responses.
const unresponsiveAfter = 3 * time.Second

// Unresponsive reports whether this node is the leader and has had no recent response from a Raft
// member. Gossip cannot detect this, because a node whose log is hung leaves Raft but keeps
// gossiping.
func (dg *Diagnoser) Unresponsive(member string) bool {
	if member == dg.Cfg.Name {
		return false
	}
	p, answered := dg.Cfg.Consensus.Progress(member)
	return dg.Cfg.Consensus.IsLeader() && (!answered || time.Since(p.LastContact) > unresponsiveAfter)
}

// SilentNodesNote warns that the state of Pods on unreachable nodes is stale while there is no
// leader. It returns "" if there are no such nodes.
func (dg *Diagnoser) SilentNodesNote() string { return silentNodesWarning(dg.silentNodes()) }

// silentNodes returns the nodes that gossip cannot reach. It returns none if there is a leader,
// because the leader declares such nodes lost.
func (dg *Diagnoser) silentNodes() map[string]bool {
	out := map[string]bool{}
	if dg.Cfg.Consensus.Leader() != "" {
		return out
	}
	health := dg.Cfg.Peers.Health()
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if name := row.Key.Name; name != dg.Cfg.Name && health[name].State != "alive" {
			out[name] = true
		}
	}
	return out
}

// silentNodesWarning returns a warning about silent nodes, or "" if there are none.
func silentNodesWarning(nodes map[string]bool) string {
	if len(nodes) == 0 {
		return ""
	}
	return "no contact with " + strings.Join(slices.Sorted(maps.Keys(nodes)), ", ") + "; the status of Pods there may be out of date"
}

// writeFault returns the disk problem that keeps a node from writing, and thus from voting, or "".
func writeFault(node *corev1.Node) string {
	for _, c := range node.Status.Conditions {
		if c.Status == corev1.ConditionTrue && (c.Type == core.NodeDiskReadOnly || c.Type == core.NodeDiskFailing) {
			return core.ConditionText(c.Type)
		}
	}
	return ""
}

// withPressure adds the local node's current pressure conditions to node, because the node may have
// been unable to store them. A cluster whose only disk is full or hung has no other way to report
// the problem.
func (dg *Diagnoser) withPressure(node *corev1.Node) *corev1.Node {
	if node.Name != dg.Cfg.Name || dg.Cfg.Pressure == nil {
		return node
	}
	current := node.DeepCopy()
	for kind, reason := range dg.Cfg.Pressure() {
		current.Status.Conditions = slices.DeleteFunc(current.Status.Conditions, func(c corev1.NodeCondition) bool { return string(c.Type) == kind })
		current.Status.Conditions = append(current.Status.Conditions, corev1.NodeCondition{
			Type: corev1.NodeConditionType(kind), Status: corev1.ConditionTrue, Message: reason,
		})
	}
	return current
}

// summarize adds the health of the objects that list returns to o, and returns the number of Pods
// on each node. Pods on silent nodes do not count as ready.
func (dg *Diagnoser) summarize(o *Overview, silent map[string]bool, list func(kind string) []*state.Row) (map[string]int, error) {
	perNode := map[string]int{}
	sources := dg.newPodSources()
	for _, k := range object.Kinds() {
		if k.Health == nil {
			continue
		}
		for _, row := range list(k.Name) {
			obj, err := object.SharedAny(row)
			if err != nil {
				return nil, err
			}
			switch typed := obj.(type) {
			case *corev1.Node:
				obj = dg.withPressure(typed)
			case *corev1.Pod:
				o.Pods.Total++
				if o.Partial != "" {
					o.Pods.Ready += countReady(silent, typed)
				}
				if typed.Spec.NodeName != "" && !core.PodFinished(typed) {
					perNode[typed.Spec.NodeName]++
				}
				if reason := dg.heldByNode(typed); reason != "" {
					text := fmt.Sprintf("pod %s/%s is terminating: %s", typed.Namespace, typed.Name, reason)
					o.add(objectProblem(row.Key, "terminating", text).causedBy(nodeDownID(typed.Spec.NodeName)))
				}
				o.addVanishedHostPath(typed)
				o.addRefusedCalls(typed)
				if reason, owner := dg.closedPort(typed); reason != "" {
					text := fmt.Sprintf("pod %s/%s: %s", typed.Namespace, typed.Name, reason)
					o.add(objectProblem(row.Key, "port", text).causedBy(nodeDownID(owner.Name)))
				}
			case *object.AddressPool:
				o.add(dg.programProblems(typed)...)
			case *corev1.Service:
				if reason, err := sources.problem(typed); err != nil {
					return nil, err
				} else if reason != "" {
					o.add(objectProblem(row.Key, "selector", fmt.Sprintf("service %s/%s: %s", typed.Namespace, typed.Name, reason)))
				}
			}
			pods := sync.OnceValue(func() (pods []*corev1.Pod) {
				if self, ok := obj.(*corev1.Pod); ok {
					return []*corev1.Pod{self}
				}
				pods, err = dg.PodsOwnedBy(row.Key.Namespace, row.UID)
				return pods
			})
			o.add(restoreProblems(&k, obj, list)...)
			health := k.Health(obj, pods)
			o.add(dg.healthProblems(obj, &health, pods)...)
			if !dg.isClosed(row.Key.Namespace) {
				o.addNotListening(obj, pods, dg.Cfg.Now())
			}
			dg.addSharedWrites(o, obj)
			dg.addDataWarning(o, obj)
			if health.Desired > 0 && o.Partial == "" { // one workload's surplus does not offset another's shortfall
				o.Pods.Ready += min(health.Desired, countReady(silent, pods()...))
			}
			if err != nil {
				return nil, err
			}
			o.Pods.Desired += health.Desired
			o.Notes = append(o.Notes, health.Notes...)
		}
	}
	if err := dg.summarizeGateways(o, list); err != nil {
		return nil, err
	}
	o.add(dg.customProblems(list)...)
	return perNode, nil
}

func countReady(silent map[string]bool, pods ...*corev1.Pod) (n int) {
	for _, p := range pods {
		if core.PodReady(p) && !silent[p.Spec.NodeName] {
			n++
		}
	}
	return n
}

// taintProblems describes the Pods that remain on a node despite its taints.
func (dg *Diagnoser) taintProblems(ctx context.Context, node *corev1.Node) (out []Problem, err error) {
	if !core.HasNoExecuteTaint(node) {
		return nil, nil
	}
	f := &facts{Diagnoser: dg, ctx: ctx}
	for _, p := range f.Pods(node) {
		if reason := core.WhyStays(p, node, f); reason != "" {
			text := fmt.Sprintf("pod %s/%s remains on %s despite a taint that it does not tolerate: %s", p.Namespace, p.Name, node.Name, reason)
			out = append(out, objectProblem(object.KeyOf(p), "taint", text).causedBy(nodeDownID(node.Name)))
		}
	}
	return out, f.err
}

// Text formats the overview as "skein status" prints it. It folds similar lines.
func (o *Overview) Text() string {
	var b strings.Builder
	if len(o.Namespaces) > 0 {
		fmt.Fprintf(&b, "Namespace: %s\nPods:      %d of %d ready\n", strings.Join(o.Namespaces, ", "), o.Pods.Ready, o.Pods.Desired)
		return b.String() + o.findings()
	}
	leader := o.Leader
	if leader == "" {
		leader = "none"
	}
	fmt.Fprintf(&b, "Leader:    %s\n", leader)
	fmt.Fprintf(&b, "Voters:    %s (%s)\n", strings.Join(o.Voters, ", "), o.faultTolerance())
	if o.Partial == "" {
		fmt.Fprintf(&b, "Pods:      %d of %d ready\n\n", o.Pods.Ready, o.Pods.Desired)
	} else {
		fmt.Fprintf(&b, "Pods:      %d of %d ready on this node; other nodes unknown\n\n", o.Pods.Ready, o.Pods.Total)
	}
	o.writeThrottles(&b)
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "NODE\tSTATUS\tROLE\tPODS\tCPU\tMEMORY\tDISK\tADDRESS")
	for _, n := range o.Nodes {
		load := [3]string{"-", "-", "-"}
		if n.Heard {
			for i, v := range []float64{n.CPU, n.Memory, n.Disk} {
				load[i] = fmt.Sprintf("%.0f%%", v*100)
			}
		}
		role := n.Role
		if role == "" {
			role = "-"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\t%s\t%s\t%s\n", n.Name, n.Status, role, n.Pods, load[0], load[1], load[2], n.Address)
	}
	_ = w.Flush() // writing to a Builder cannot fail
	return b.String() + o.findings()
}

// writeThrottles prints the active throttles with their start and end times.
func (o *Overview) writeThrottles(b *strings.Builder) {
	for _, throttle := range o.Throttles {
		until := "until"
		if throttle.Open {
			until = "until about"
		}
		fmt.Fprintf(b, "Throttled: %s (since %s, %s %s)\n", throttle.Why,
			throttle.Since.UTC().Format(time.TimeOnly), until, throttle.Until.UTC().Format(time.TimeOnly))
	}
	if len(o.Throttles) > 0 {
		b.WriteString("\n")
	}
}

// countsTowardQuorum reports whether a voter is both alive and Ready. A node that gossip can reach
// may still be cut off from the leader.
func countsTowardQuorum(node *corev1.Node, alive bool) bool {
	return alive && core.NodeStatus(node) == "Ready"
}

// faultTolerance describes how many more failures the cluster can tolerate.
func (o *Overview) faultTolerance() string {
	n := o.Survives
	impaired := strings.Join(o.impaired, ", ")
	switch {
	case o.electing:
		return "electing a leader"
	case o.Leader == "" && impaired != "":
		return "no quorum: too few voters are reachable and able to write; " + impaired
	case o.Leader == "":
		return "no quorum: too few voters can reach each other"
	case n == 0 && len(o.Nodes) < 3:
		return "tolerates no failures: at least three nodes are required"
	case n == 0 && impaired != "":
		return "tolerates no further failures; " + impaired
	case n == 0:
		return "tolerates no further failures"
	case n == 1:
		return "tolerates the loss of 1 node"
	}
	return fmt.Sprintf("tolerates the loss of %d nodes", n)
}
