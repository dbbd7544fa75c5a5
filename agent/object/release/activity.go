package release

import (
	"maps"
	"slices"
	"time"
)

// ProjectActivity is what the nodes have seen of a project's services. It is not stored.
type ProjectActivity struct {
	Services map[string]ServiceActivity
	// Partial is true if a node may have missed blocked attempts, as after a restart of its agent.
	Partial bool
}

// ServiceActivity is the sum for the Pods of one service. Servers are named as a user would recognize
// them, such as "db:5432 in project shared" or "api.example.com".
type ServiceActivity struct {
	// Blocked counts the connections and look-ups that the present Closure has refused, by server. It
	// includes those of Pods that have ended.
	Blocked map[string]int64
	// Served lists the sorted TCP ports that have, or recently had, connections from outside the Pod.
	Served []int32
	// Neighbors lists the sorted servers in other projects with which it has, or recently had, connections.
	Neighbors []string

	// These counters of the running containers show progress. They fall when a container exits.
	CPU     time.Duration
	Written int64 // bytes, to storage
	// LastLog is the time of the newest line in their logs, in Unix nanoseconds on that node's clock.
	LastLog int64
}

// BlockedServers returns the sorted servers that any service could not reach.
func (a ProjectActivity) BlockedServers() (servers []string) {
	for _, s := range a.Services {
		servers = slices.AppendSeq(servers, maps.Keys(s.Blocked))
	}
	slices.Sort(servers)
	return slices.Compact(servers)
}
