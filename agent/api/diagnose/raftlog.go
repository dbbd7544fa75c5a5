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

// addDamagedLogs reports the nodes that stay out of Raft because their log is damaged.
func (dg *Diagnoser) addDamagedLogs(ctx context.Context, o *Overview) {
	ctx, cancel := context.WithTimeout(ctx, logQueryTimeout)
	defer cancel()

	// The damaged log had the members. A node that knows of no other voter was the only one.
	if dg.Cfg.LogDamage != "" && len(o.Voters) == 0 {
		o.Voters = []string{dg.Cfg.Name}
	}
	dg.addDamagedLog(o, dg.Cfg.Name, dg.Cfg.LogDamage)

	suspects := o.Voters
	if o.Leader != "" {
		suspects = dg.unresponsiveMembers()
	}
	for _, node := range o.Nodes {
		if node.Name == dg.Cfg.Name || !node.Heard || !slices.Contains(suspects, node.Name) {
			continue
		}
		if resp, err := dg.Cfg.Peers.Client(node.Name).Leader(ctx, &skeinv1.LeaderRequest{}); err == nil {
			dg.addDamagedLog(o, node.Name, kind.OneLine(resp.GetLogDamage()))
		}
	}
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

func (dg *Diagnoser) addDamagedLog(o *Overview, node, damage string) {
	if damage == "" {
		return
	}
	text := fmt.Sprintf("the Raft log of node %s is damaged: %s", node, damage)
	switch {
	case o.Leader != "":
		text += "; the node does not vote until it has replaced the log; if this persists, check its disk and its agent's log"
	case !slices.Equal(o.Voters, []string{node}):
		text += "; the node does not vote, and replaces the log once the other voters have a leader"
	}
	o.Problems = slices.Insert(o.Problems, 0, nodeProblem(node, topicRaftLog, text).withRemedy(""))

	if slices.Contains(o.Voters, node) {
		o.damaged = append(o.damaged, node)
		o.impaired = slices.DeleteFunc(o.impaired, func(text string) bool { return strings.HasPrefix(text, node+": ") })
		o.impaired = append(o.impaired, node+": its Raft log is damaged")
	}
}

// noIntactLog describes a cluster in which the logs of all voters are damaged.
func noIntactLog(voters []string) []Problem {
	const remedy = "sudo skeind recover"
	where := "on " + voters[0]
	if len(voters) > 1 {
		where = "on each voter"
	}
	return []Problem{
		{ID: quorumID, Remedy: remedy, Summary: "no leader: no voter has an intact Raft log. Pods keep running and are still probed " +
			"and restarted, but changes are rejected"},
		clusterProblem("recovery", remedy, fmt.Sprintf("run %q %s; it shows what can be recovered, and asks for --yes", remedy, where)).causedBy(quorumID),
	}
}
