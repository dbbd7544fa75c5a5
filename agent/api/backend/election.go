package backend

import (
	"github.com/skein-dev/skein/agent/object"
)

// ReachableVoters returns the voters that gossip can reach from this node, and the number of all
// voters.
func (s *Server) ReachableVoters() (reachable []string, total int) {
	voters := map[string]bool{}
	members, _, _ := s.Cfg.Consensus.Members() // fails on a node without a Raft log
	for _, m := range members {
		if m.Voter {
			voters[m.Name] = true
		}
	}
	if s.Cfg.Peers == nil {
		return nil, len(voters)
	}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if s.Cfg.Peers.Votes(row.Key.Name) {
			voters[row.Key.Name] = true
		}
	}

	health := s.Cfg.Peers.Health()
	for name := range voters {
		if name == s.Cfg.Name || health[name].State == "alive" {
			reachable = append(reachable, name)
		}
	}
	return reachable, len(voters)
}

// LogDamageError describes a request that failed because this node's Raft log is damaged.
func (s *Server) LogDamageError() (text, hint string, damaged bool) {
	text = "the Raft log of node " + s.Cfg.Name + " is damaged; nothing was changed"
	hint = `if no other voters can elect a leader, run "sudo skeind recover" on that node; it first shows what would be lost`
	return text, hint, s.Cfg.LogDamage != ""
}

// noLeaderText describes a request that failed because no leader accepted it. It promises no election,
// because a reachable voter may have a damaged log or a hung disk.
func (s *Server) noLeaderText() string {
	if reachable, total := s.ReachableVoters(); 2*len(reachable) > total {
		return "no leader: a majority of the voters is reachable, but has not elected one; nothing was changed"
	}
	return "no leader: a majority of the voters is unreachable; nothing was changed"
}
