package diagnose

import (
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
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
)

// An Overview is the cluster on one screen, also for programs.
type Overview struct {
	Leader    string             `json:"leader"`
	Voters    []string           `json:"voters"`
	Survives  int                `json:"survives"` // failures of voters that leave a majority
	Nodes     []NodeOverview     `json:"nodes"`
	Pods      PodOverview        `json:"pods"`
	Throttles []backend.Throttle `json:"brakes"` // what the leader holds back now
	Troubles  []string           `json:"troubles"`
	Notes     []string           `json:"notes,omitempty"`   // what is as wanted, and a person may want to know
	AgeMillis int64              `json:"ageMs,omitempty"`   // -1 where nobody can tell
	Partial   string             `json:"partial,omitempty"` // what this answer cannot tell

	mute []string // voters that are up and take no part, with the cause: "n3: its disk is read-only"
}

// A NodeOverview is one node of an Overview.
type NodeOverview struct {
	Name    string  `json:"name"`
	Status  string  `json:"status"`
	Role    string  `json:"role"` // leader, voter or empty
	Address string  `json:"address"`
	Pods    int     `json:"pods"`
	CPU     float64 `json:"cpu"`    // in use, 0…1, as gossiped
	Memory  float64 `json:"memory"` // in use, 0…1
	Disk    float64 `json:"disk"`
	Heard   bool    `json:"heard"` // by gossip
}

// A PodOverview counts the Pods of the cluster.
type PodOverview struct {
	Wanted int `json:"wanted"`
	Ready  int `json:"ready"` // of those that are wanted; in a partial answer, of all
	Total  int `json:"total"`
}

// Overview summarizes the cluster. It leaves AgeMillis to the caller.
func (dg *Diagnoser) Overview(ctx context.Context) (*Overview, error) {
	o := &Overview{Leader: dg.Cfg.Consensus.Leader(), Troubles: []string{}, Voters: []string{}, Throttles: []backend.Throttle{}, Partial: dg.PartialNote()}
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
	perNode, err := dg.summarize(o, silent)
	if err != nil {
		return nil, err
	}
	health := dg.Cfg.Peers.Health()
	down := 0
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		staying, err := dg.staying(ctx, node)
		if err != nil {
			return nil, err
		}
		o.Troubles = append(o.Troubles, staying...)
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
			o.Troubles = append(o.Troubles, "node "+node.Name+" is suspected of being lost: it misses its beats")
		case h.State == "dead", h.State == "agent-gone":
			o.Troubles = append(o.Troubles, "node "+node.Name+" is connected to the leader, and answers no datagrams: does a firewall drop UDP between the nodes?")
		}
		switch {
		case node.Name == o.Leader:
			n.Role = "leader"
		case voters[node.Name]:
			n.Role = "voter"
		}
		if n.Role != "" && !dg.checkVoter(o, node, present(node, n.Heard || node.Name == dg.Cfg.Name)) {
			down++
		}
		o.Nodes = append(o.Nodes, n)
	}
	o.Survives = max(0, (len(voters)-1)/2-down)
	if dg.Cfg.FormatHeldBack != nil {
		if why := dg.Cfg.FormatHeldBack(); why != "" {
			o.Troubles = append(o.Troubles, why)
		}
	}
	lost, err := dg.lostVolumes()
	if err != nil {
		return nil, err
	}
	o.Troubles = append(o.Troubles, lost...)
	if why, err := dg.copyTroubles(len(o.Nodes) - 1); err != nil {
		return nil, err
	} else if why != "" {
		o.Troubles = append(o.Troubles, why)
	}
	problems, notes, err := dg.images.ImageStatus()
	if err != nil {
		return nil, err
	}
	o.Troubles, o.Notes = append(o.Troubles, problems...), append(o.Notes, notes...)
	if err := dg.addBackupScheduleProblems(ctx, o); err != nil {
		return nil, err
	}
	remains, err := dg.remainsNotes()
	if err != nil {
		return nil, err
	}
	failovers, err := dg.failoverNotes()
	if err != nil {
		return nil, err
	}
	o.Notes = append(append(o.Notes, remains...), failovers...)
	if o.Leader == "" {
		if why := silence(silent); why != "" {
			o.Troubles = append([]string{why}, o.Troubles...)
		}
		o.Troubles = append(noQuorum(o.mute), o.Troubles...)
	}
	return o, nil
}

// checkVoter tells whether a voter counts towards the quorum. If it does not, o gets the cause, unless
// that is only that the node is not up.
func (dg *Diagnoser) checkVoter(o *Overview, node *corev1.Node, up bool) bool { //nolint:revive // up is a fact, not a mode
	fault, unreached := writeFault(dg.withPressure(node)), dg.Unresponsive(node.Name)
	switch {
	case fault != "":
	case !up:
		return false
	case core.StuckDisk(node) == core.DiskHangs && (unreached || !dg.Cfg.Consensus.IsLeader()):
		fault = "its disk hangs" // a voter that still answers has its log on another disk
	case unreached:
		fault = "it does not answer the leader"
		o.Troubles = append(o.Troubles, "node "+node.Name+" is a voter and does not answer the leader's raft messages: see the log of its agent")
	default:
		return true
	}
	o.mute = append(o.mute, node.Name+": "+fault)
	return false
}

// unreachedAfter is how long a member may leave the leader's heartbeats unanswered. Several are sent
// each second, and their answers do not wait for a slow disk.
const unreachedAfter = 3 * time.Second

// Unresponsive tells whether this node leads and has no recent answer from a member of raft. Gossip does
// not tell that: a node whose log hangs leaves raft and goes on gossiping.
func (dg *Diagnoser) Unresponsive(member string) bool {
	if member == dg.Cfg.Name {
		return false
	}
	p, answered := dg.Cfg.Consensus.Progress(member)
	return dg.Cfg.Consensus.IsLeader() && (!answered || time.Since(p.LastContact) > unreachedAfter)
}

// SilentNodesNote warns that the state of Pods on unreachable nodes is stale while there is no
// leader. It returns "" if there are no such nodes.
func (dg *Diagnoser) SilentNodesNote() string { return silence(dg.silentNodes()) }

// silentNodes are those that gossip does not hear while there is no leader to declare them lost.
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

// silence says what is not known of silent nodes, empty if there are none.
func silence(nodes map[string]bool) string {
	if len(nodes) == 0 {
		return ""
	}
	return "no sign of life from " + strings.Join(slices.Sorted(maps.Keys(nodes)), ", ") + ": what is told of Pods there is from before"
}

// noQuorum says what no leader means, and the way out.
func noQuorum(mute []string) []string {
	cause, disks := "", ""
	if len(mute) > 0 {
		cause, disks = ", or cannot write ("+strings.Join(mute, ", ")+")", ", or mend their disks"
	}
	return []string{
		"no leader: a majority of the voters cannot be reached" + cause + ". Pods go on, are restarted and checked as before, and reads are answered; " +
			"nothing can be changed, and nothing is moved",
		"bring back enough of the voters' machines" + disks + "; only if they are lost for good: \"skeind recover\" on one that is left",
	}
}

// writeFault says what keeps a node from writing, and so from voting; empty: nothing is known to.
func writeFault(node *corev1.Node) string {
	for _, c := range node.Status.Conditions {
		if c.Status == corev1.ConditionTrue && (c.Type == core.NodeDiskReadOnly || c.Type == core.NodeDiskFailing) {
			return core.FaultText(c.Type)
		}
	}
	return ""
}

// withPressure adds to this very node what it could not write down: a cluster whose
// only disk is full or hangs has no other place to say so.
func (dg *Diagnoser) withPressure(node *corev1.Node) *corev1.Node {
	if node.Name != dg.Cfg.Name || dg.Cfg.Pressure == nil {
		return node
	}
	now := node.DeepCopy()
	for kind, why := range dg.Cfg.Pressure() {
		now.Status.Conditions = slices.DeleteFunc(now.Status.Conditions, func(c corev1.NodeCondition) bool { return string(c.Type) == kind })
		now.Status.Conditions = append(now.Status.Conditions, corev1.NodeCondition{
			Type: corev1.NodeConditionType(kind), Status: corev1.ConditionTrue, Message: why,
		})
	}
	return now
}

// summarize asks each kind how its objects are, and counts the Pods of each node. What silent nodes last
// said of theirs counts for nothing.
func (dg *Diagnoser) summarize(o *Overview, silent map[string]bool) (map[string]int, error) {
	perNode, sources := map[string]int{}, dg.newPodSources()
	for _, k := range object.Kinds() {
		if k.Health == nil {
			continue
		}
		for _, row := range dg.Cfg.Consensus.Store().List(k.Name, "", "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			switch one := obj.(type) {
			case *corev1.Node:
				obj = dg.withPressure(one)
			case *corev1.Pod:
				o.Pods.Total++
				if o.Partial != "" {
					o.Pods.Ready += countReady(silent, one)
				}
				if one.Spec.NodeName != "" && !core.PodFinished(one) {
					perNode[one.Spec.NodeName]++
				}
				if why := dg.heldByLostNode(one); why != "" {
					o.Troubles = append(o.Troubles, fmt.Sprintf("pod %s/%s is being stopped: %s", one.Namespace, one.Name, why))
				}
			case *corev1.Service:
				if why, err := sources.trouble(one); err != nil {
					return nil, err
				} else if why != "" {
					o.Troubles = append(o.Troubles, fmt.Sprintf("service %s/%s: %s", one.Namespace, one.Name, why))
				}
			}
			pods := sync.OnceValue(func() (pods []*corev1.Pod) {
				if self, is := obj.(*corev1.Pod); is {
					return []*corev1.Pod{self}
				}
				pods, err = dg.PodsOwnedBy(row.Key.Namespace, row.UID)
				return pods
			})
			health := k.Health(obj, pods)
			if health.Wanted > 0 && o.Partial == "" { // what one has too many makes up for no other
				o.Pods.Ready += min(health.Wanted, countReady(silent, pods()...))
			}
			if err != nil {
				return nil, err
			}
			o.Pods.Wanted += health.Wanted
			o.Troubles = append(o.Troubles, health.Problems...)
			o.Notes = append(o.Notes, health.Notes...)
		}
	}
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

// staying tells of the Pods that stay on a node against its taints.
func (dg *Diagnoser) staying(ctx context.Context, node *corev1.Node) (out []string, err error) {
	if !core.Evicts(node) {
		return nil, nil
	}
	from := &facts{Diagnoser: dg, ctx: ctx}
	for _, p := range from.Pods(node) {
		if why := core.WhyStays(p, node, from); why != "" {
			out = append(out, fmt.Sprintf("pod %s/%s stays on %s, whose taint it does not tolerate: %s", p.Namespace, p.Name, node.Name, why))
		}
	}
	return out, from.err
}

// Text formats the overview as "skein status" prints it.
func (o *Overview) Text() string {
	var b strings.Builder
	leader := o.Leader
	if leader == "" {
		leader = "none"
	}
	fmt.Fprintf(&b, "Leader:    %s\n", leader)
	fmt.Fprintf(&b, "Voters:    %s (%s)\n", strings.Join(o.Voters, ", "), o.survival())
	if o.Partial == "" {
		fmt.Fprintf(&b, "Pods:      %d of %d wanted are ready\n\n", o.Pods.Ready, o.Pods.Wanted)
	} else {
		fmt.Fprintf(&b, "Pods:      %d of the %d here are ready, the others are not known\n\n", o.Pods.Ready, o.Pods.Total)
	}
	o.throttles(&b)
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
	_ = w.Flush() // a builder does not fail
	if len(o.Troubles) == 0 {
		b.WriteString("\nEverything is as wanted.\n")
	} else {
		b.WriteString("\nNot as wanted:\n  " + strings.Join(o.Troubles, "\n  ") + "\n")
	}
	if len(o.Notes) > 0 {
		b.WriteString("\nGood to know:\n  " + strings.Join(o.Notes, "\n  ") + "\n")
	}
	return b.String()
}

// throttles tells what is held back, since when and until when.
func (o *Overview) throttles(b *strings.Builder) {
	for _, one := range o.Throttles {
		until := "until"
		if one.Open {
			until = "until about"
		}
		fmt.Fprintf(b, "Brake:     %s (since %s, %s %s)\n", one.Why,
			one.Since.UTC().Format(time.TimeOnly), until, one.Until.UTC().Format(time.TimeOnly))
	}
	if len(o.Throttles) > 0 {
		b.WriteString("\n")
	}
}

// present tells whether a voter counts towards the quorum. One that gossip hears may still not hear the leader.
func present(node *corev1.Node, heard bool) bool { return heard && core.NodeStatus(node) == "Ready" }

// survival says in words how many failures more there may be.
func (o *Overview) survival() string {
	n, mute := o.Survives, strings.Join(o.mute, ", ")
	switch {
	case o.Leader == "" && mute != "":
		return "too few of them can be reached and write; " + mute
	case o.Leader == "":
		return "too few of them reach each other"
	case n == 0 && len(o.Nodes) < 3:
		return "survives no failure: three machines are needed for that"
	case n == 0 && mute != "":
		return "survives no further failure now; " + mute
	case n == 0:
		return "survives no further failure now"
	case n == 1:
		return "survives the loss of 1 machine"
	}
	return fmt.Sprintf("survives the loss of %d machines", n)
}
