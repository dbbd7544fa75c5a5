package process

import (
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/runtime/router"
)

// A ledger prevents the total counters from decreasing when a router exits. Each router stores a
// copy, which it returns to the next agent.
type ledger struct {
	// Retired holds the counters of the routers that have exited. Retired.Started is reported as
	// the start time of the totals.
	Retired routestats.Stats `json:"retired"`
	// Running lists the PIDs of the routers whose counters are not in Retired.
	Running []int `json:"running"`
}

// resume returns the retired counters for a supervisor that has adopted the routers with the given
// PIDs. oldest is the start time of the oldest of those routers. If a router exited while no agent
// was running, its counters are lost, so the totals are reset and get a different Started.
func (l *ledger) resume(pids []int, oldest time.Time) routestats.Stats {
	if l == nil {
		return routestats.Stats{Started: oldest}
	}
	if !slices.ContainsFunc(l.Running, func(pid int) bool { return !slices.Contains(pids, pid) }) {
		return l.Retired
	}
	if !oldest.After(l.Retired.Started) {
		oldest = l.Retired.Started.Add(time.Millisecond)
	}
	return routestats.Stats{Started: oldest}
}

// sum returns the sum of the given Stats. The result takes Started from the first argument, and
// shares no memory with the arguments.
func sum(all ...routestats.Stats) routestats.Stats {
	type routeKey struct{ host, path, namespace, owner, service string }
	total := routestats.Stats{Started: all[0].Started, Backends: map[string]routestats.Backend{}}
	index := map[routeKey]int{}
	for _, s := range all {
		total.Connections += s.Connections
		total.Loops = append(total.Loops, s.Loops...)
		total.AuthFailures = append(total.AuthFailures, s.AuthFailures...)
		for _, r := range s.Routes {
			key := routeKey{r.Host, r.Path, r.Namespace, r.Owner(), r.ServiceName()}
			if i, ok := index[key]; ok {
				addRoute(&total.Routes[i], &r)
				continue
			}
			index[key] = len(total.Routes)
			r.Requests = maps.Clone(r.Requests)
			r.History = routestats.History{}.Plus(r.History)
			total.Routes = append(total.Routes, r)
		}
		for name, b := range s.Backends {
			t := total.Backends[name]
			b.Requests += t.Requests
			b.Active += t.Active
			b.Waiting += t.Waiting
			b.Streams += t.Streams
			if t.LastUsed.After(b.LastUsed) {
				b.LastUsed = t.LastUsed
			}
			total.Backends[name] = b
		}
	}
	return total
}

func addRoute(total, r *routestats.Route) {
	for code, n := range r.Requests {
		if total.Requests == nil {
			total.Requests = map[int]uint64{}
		}
		total.Requests[code] += n
	}
	for i, n := range r.Latency {
		total.Latency[i] += n
	}
	total.Active += r.Active
	total.RecentRequests += r.RecentRequests
	total.RecentFailures += r.RecentFailures
	total.History = total.History.Plus(r.History)
	total.LatencySum += r.LatencySum
	total.ReceivedBytes += r.ReceivedBytes
	total.SentBytes += r.SentBytes
	if r.LastErrorTime.After(total.LastErrorTime) {
		total.LastError = r.LastError
		total.LastErrorTime = r.LastErrorTime
	}
}

// retire adds the last counters of an exited router to retired, and drops its gauges. now is the
// time of the exit.
func retire(retired, last routestats.Stats, now time.Time) routestats.Stats {
	total := sum(retired, last)
	total.Connections = 0
	total.Loops = nil
	total.AuthFailures = nil
	for i := range total.Routes {
		r := &total.Routes[i]
		r.Active = 0
		r.RecentRequests = 0
		r.RecentFailures = 0
		r.History = routestats.History{}
	}
	for name, b := range total.Backends {
		if b.Active > 0 {
			b.LastUsed = now
		}
		b.Active = 0
		b.Waiting = 0
		b.Streams = 0
		total.Backends[name] = b
	}
	return total
}

// prune deletes the retired counters of hosts and backends that are no longer configured.
func prune(retired *routestats.Stats, config *router.Update) {
	if config == nil {
		return
	}
	retired.Routes = slices.DeleteFunc(retired.Routes, func(r routestats.Route) bool {
		return r.Ingress != "" && config.Hosts[r.Host] == nil
	})
	maps.DeleteFunc(retired.Backends, func(name string, _ routestats.Backend) bool { return config.Backends[name] == nil })
}
