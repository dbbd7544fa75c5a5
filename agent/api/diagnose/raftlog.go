package diagnose

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// logRepairAge is how long status warns of a repair. It is long, because the disk may be failing.
	logRepairAge = 7 * 24 * time.Hour
	// logQueryTimeout limits the wait for the nodes that are asked about their Raft log.
	logQueryTimeout = time.Second

	topicRaftLog = "raft-log"
)

// addLogRepair reports a recent repair of a node's Raft log.
func (dg *Diagnoser) addLogRepair(o *Overview, node *corev1.Node) {
	repair := kind.JSONAnnotation[kind.LogRepair](node, kind.AnnotationLogRepair)
	if repair == nil || dg.Cfg.Now().Sub(repair.At) > logRepairAge {
		return
	}

	text := fmt.Sprintf("node %s at %s UTC: %s", node.Name, repair.At.UTC().Format(time.DateTime), repair)
	o.Warnings = append(o.Warnings, text)
	if dg.Cfg.Now().Sub(repair.At) < noticeAge {
		notice := nodeProblem(node.Name, fmt.Sprintf("log-repair:%d", repair.At.Unix()), text)
		notice.Since = repair.At
		o.Notices = append(o.Notices, notice)
	}
}

// findDamagedLogs returns a problem for each node that stays out of Raft because its log is damaged.
// It marks the voters among them in o.
func (dg *Diagnoser) findDamagedLogs(ctx context.Context, o *Overview) []Problem {
	ctx, cancel := context.WithTimeout(ctx, logQueryTimeout)
	defer cancel()

	// The damaged log had the members. A node saves only the other voters, whose number is even if it
	// is a voter itself.
	if dg.Cfg.LogDamage != "" && len(o.Voters)%2 == 0 && !slices.Contains(o.Voters, dg.Cfg.Name) {
		o.Voters = slices.Sorted(slices.Values(append(o.Voters, dg.Cfg.Name)))
	}
	problems := o.damagedLog(dg.Cfg.Name, dg.Cfg.LogDamage)

	suspects := o.Voters
	if o.Leader != "" {
		suspects = dg.unresponsiveMembers()
	}
	health := dg.Cfg.Peers.Health() // o.Nodes may be out of date without a leader
	for _, node := range suspects {
		if node == dg.Cfg.Name || health[node].State != "alive" {
			continue
		}
		if resp, err := dg.Cfg.Peers.Client(node).Leader(ctx, &skeinv1.LeaderRequest{}); err == nil {
			problems = append(problems, o.damagedLog(node, kind.OneLine(resp.GetLogDamage()))...)
		}
	}
	return problems
}

func (dg *Diagnoser) unresponsiveMembers() (names []string) {
	members, _, _ := dg.Cfg.Consensus.Members() // empty unless this node is a member
	for _, m := range members {
		if dg.Unresponsive(m.Name) {
			names = append(names, m.Name)
		}
	}
	return names
}

func (o *Overview) damagedLog(node, damage string) []Problem {
	if damage == "" {
		return nil
	}
	text := fmt.Sprintf("the Raft log of node %s is damaged: %s", node, damage)
	switch {
	case o.Leader != "":
		text += "; the node does not vote until it has replaced the log; if this persists, check its disk and its agent's log"
	case !slices.Equal(o.Voters, []string{node}):
		text += "; the node does not vote, and can replace the log only if the other voters have a leader"
	}

	if slices.Contains(o.Voters, node) {
		o.damaged = append(o.damaged, node)
		o.impaired = slices.DeleteFunc(o.impaired, func(text string) bool { return strings.HasPrefix(text, node+": ") })
		o.impaired = append(o.impaired, node+": its Raft log is damaged")
	}
	return []Problem{nodeProblem(node, topicRaftLog, text).withRemedy("")}
}

// tooFewIntactLogs describes a cluster in which the voters with an intact log are no majority.
func tooFewIntactLogs(voters, damaged []string) []Problem {
	const remedy = "sudo skeind recover"
	intact := slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return slices.Contains(damaged, name) })

	cause := "no voter has an intact Raft log"
	var advice string
	switch {
	case len(intact) > 0:
		cause = "too few voters have an intact Raft log to elect one"
		advice = fmt.Sprintf("run %q on a voter that has reported no damage (%s); it shows what would be lost, and asks for --yes",
			remedy, strings.Join(intact, ", "))
	case len(voters) > 1:
		advice = fmt.Sprintf("run %q on each voter to compare their states, and then add --yes --force only on the one with the highest last entry", remedy)
	default:
		advice = fmt.Sprintf("run %q on %s; it shows what can be recovered, and asks for --yes", remedy, voters[0])
	}
	return []Problem{
		{ID: quorumID, Remedy: remedy, Summary: "no leader: " + cause + ". Pods keep running and are still probed and restarted, but changes are rejected"},
		clusterProblem("recovery", remedy, advice).causedBy(quorumID),
	}
}
