package dockersocket

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
)

// statsInterval is the time between two samples, as in Docker.
const statsInterval = time.Second

// A sample has the counters of a container. The zero value stands for one that does not run on this node.
type sample struct {
	container.Usage
	cpus      int64
	systemCPU uint64 // the capacity of all CPUs since the boot, in nanoseconds
	limit     int64  // of the memory
	networks  document
}

// sendStats answers /containers/ID/stats. A client computes the CPU usage from two samples.
func (s *socket) sendStats(w http.ResponseWriter, r *http.Request, e *entry) {
	ctx, end := s.follow(w, r, e, func(*view) bool { return true })
	if ctx == nil {
		return
	}
	defer end()

	query := r.URL.Query()
	streams := r.Method == http.MethodGet && (!query.Has("stream") || isTrue(query.Get("stream")))
	var previous sample
	if !streams && !isTrue(query.Get("one-shot")) {
		previous = s.sample(ctx, e)
		sleep(ctx, statsInterval)
	}

	w.Header().Set("Content-Type", "application/json")
	for {
		current := s.sample(ctx, e)
		if current.ID != previous.ID { // its counters have started over
			previous = sample{}
		}

		extendWriteDeadline(w)
		if json.NewEncoder(w).Encode(current.document(e, previous)) != nil || http.NewResponseController(w).Flush() != nil {
			return
		}
		if !streams || !sleep(ctx, statsInterval) {
			return
		}
		previous = current
	}
}

func (s *socket) sample(ctx context.Context, e *entry) sample {
	r := s.replicaOf(e)
	if r == nil {
		return sample{}
	}
	all, _ := s.cfg.Driver.Usage(ctx, string(r.pod.UID)) // it fails for a container that is exiting
	i := slices.IndexFunc(all, func(u container.Usage) bool { return u.ID.Name == r.container.Name })
	if i < 0 {
		return sample{}
	}

	m := s.machine()
	out := sample{Usage: all[i], cpus: m.cpus, limit: cmp.Or(r.container.Resources.Limits.Memory().Value(), m.memory)}
	out.systemCPU = uint64(s.cfg.Driver.SinceBoot()) * uint64(m.cpus)
	if len(e.Networks) > 0 && !r.pod.Spec.HostNetwork {
		out.networks = networkCounters(network.LinkName(string(r.pod.UID)))
	}
	return out
}

// networkCounters returns the traffic of a Pod, given the host's end of its link. That end receives what the
// Pod sends.
func networkCounters(link string) document {
	counters := document{}
	for _, unit := range []string{"bytes", "packets", "errors", "dropped"} {
		for own, hosts := range map[string]string{"rx_": "tx_", "tx_": "rx_"} {
			text, err := os.ReadFile("/sys/class/net/" + link + "/statistics/" + hosts + unit)
			if err != nil {
				return nil
			}
			counters[own+unit], _ = strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64) // the kernel writes a number
		}
	}
	return document{"eth0": counters}
}

// document has the names of Docker on cgroup v2.
func (s sample) document(e *entry, previous sample) document {
	d := document{
		"id": e.id, "name": "/" + e.name(), "os_type": "linux", "read": s.At, "preread": previous.At,
		"cpu_stats": s.cpu(), "precpu_stats": previous.cpu(), "pids_stats": document{}, "blkio_stats": document{},
		"memory_stats": document{
			"usage": s.ChargedBytes, "limit": s.limit,
			"stats": document{"anon": s.AnonymousBytes, "file": s.FileBytes, "inactive_file": max(0, s.ChargedBytes-s.MemoryBytes)},
		},
	}
	if s.networks != nil {
		d["networks"] = s.networks
	}
	return d
}

func (s sample) cpu() document {
	return document{
		"cpu_usage": document{"total_usage": s.CPU.Nanoseconds()}, "system_cpu_usage": s.systemCPU, "online_cpus": s.cpus,
		"throttling_data": document{"periods": s.Periods, "throttled_periods": s.Throttled, "throttled_time": s.ThrottledTime.Nanoseconds()},
	}
}
