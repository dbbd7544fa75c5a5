package diagnose

import (
	"fmt"
	"slices"
	"strings"
)

// noLeader describes the effects of having no leader, and how to recover. It sets o.electing.
func (dg *Diagnoser) noLeader(o *Overview) []Problem {
	if len(o.damaged) > 0 && 2*len(o.damaged) >= len(o.Voters) {
		return tooFewIntactLogs(o.Voters, o.damaged)
	}
	reachable, total := dg.ReachableVoters()
	able := slices.DeleteFunc(reachable, func(voter string) bool {
		return slices.ContainsFunc(o.impaired, func(text string) bool { return strings.HasPrefix(text, voter+": ") })
	})
	o.electing = 2*len(able) > total
	if !o.electing {
		return noQuorum(o.impaired)
	}

	// Gossip uses UDP and Raft uses TCP, so voters that are reachable may still fail to elect a leader.
	text := fmt.Sprintf("no leader: an election is in progress among %d of %d voters. Pods keep running, and changes are "+
		"rejected until it ends; if that takes more than a few seconds, check the voters' load, their disks and TCP connections between them",
		len(able), total)
	return []Problem{{ID: quorumID, Summary: text, Transient: true}}
}

// noQuorum describes the effects of having lost quorum, and how to recover.
func noQuorum(impaired []string) []Problem {
	cause := ""
	disks := ""
	if len(impaired) > 0 {
		cause = " or unable to write (" + strings.Join(impaired, ", ") + ")"
		disks = " or fix their disks"
	}
	return []Problem{
		{ID: quorumID, Summary: "no leader: a majority of the voters is unreachable" + cause + ". Pods keep running and are still probed and restarted, and reads work, but changes are " +
			"rejected and no Pods are rescheduled"},
		clusterProblem("recovery", "", "bring enough voters back online"+disks+`; only if those voters are permanently lost, run "skeind recover" on a remaining voter`).causedBy(quorumID),
	}
}
