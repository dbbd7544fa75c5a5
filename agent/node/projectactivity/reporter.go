// Package projectactivity reports what the Pods of a project do on this node. It works only on request.
package projectactivity

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/network/dataplane"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// A scan of a project's connections is reused for scanPace times as long as it took, and at least for
// minScanInterval. A busy node tracks hundreds of thousands of connections.
const (
	minScanInterval = time.Second
	scanPace        = 20
)

// Network is implemented by dataplane.DataPlane.
type Network interface {
	AwaitIndex(ctx context.Context, index uint64) error
	Blocked(namespace, closure string) (counts map[string]map[string]int64, partial bool)
	Contacts(namespace string) (map[string]dataplane.Contacts, error)
}

// A Reporter implements ProjectActivityPeerService, without authorization.
type Reporter struct {
	Network Network
	Usage   func(ctx context.Context, pods ...string) ([]container.Usage, error)
	// Written returns the bytes that a Pod has written to storage.
	Written func(pod string) int64
	Logs    func(context.Context, container.ID, container.LogOptions, func(container.LogLine) error) error

	mu    sync.Mutex      // held during a scan, so that callers share it
	scans map[string]scan // by namespace
}

type scan struct {
	contacts map[string]dataplane.Contacts
	expires  time.Time
}

// services is a response's entries by name.
type services map[string]*skeinv1.ProjectServiceActivity

func (s services) get(name string) *skeinv1.ProjectServiceActivity {
	if s[name] == nil {
		s[name] = &skeinv1.ProjectServiceActivity{}
	}
	return s[name]
}

// ProjectActivity reads the counters. The caller must not modify the response.
func (r *Reporter) ProjectActivity(ctx context.Context, req *skeinv1.ProjectActivityRequest) (*skeinv1.ProjectActivityResponse, error) {
	out := services{}
	if err := r.addRunning(ctx, out, req); err != nil {
		return nil, err
	}
	if req.GetClosureUid() == "" {
		return &skeinv1.ProjectActivityResponse{Services: out}, nil
	}

	// With an older Closure, a new member would look like an outside server.
	if err := r.Network.AwaitIndex(ctx, req.GetClosureVersion()); err != nil {
		return nil, fmt.Errorf("wait for the project's closure: %w", err)
	}
	blocked, partial := r.Network.Blocked(req.GetNamespace(), req.GetClosureUid())
	for name, counts := range blocked {
		out.get(name).Blocked = counts
	}
	return &skeinv1.ProjectActivityResponse{Services: out, Partial: partial}, nil
}

// addRunning adds the progress and the connections of the Pods in a request.
func (r *Reporter) addRunning(ctx context.Context, out services, req *skeinv1.ProjectActivityRequest) error {
	pods := req.GetPods()
	if len(pods) == 0 {
		return nil
	}

	usage, err := r.Usage(ctx, slices.Collect(maps.Keys(pods))...)
	if err != nil {
		return fmt.Errorf("read CPU usage: %w", err)
	}
	for _, u := range usage {
		service := out.get(pods[u.ID.Pod])
		service.CpuNs += u.CPU.Nanoseconds()
		service.LastLogUnixNano = max(service.GetLastLogUnixNano(), r.lastLogged(ctx, u.ID))
	}
	for uid, name := range pods {
		out.get(name).WrittenBytes += r.Written(uid)
	}

	contacts, err := r.contacts(req.GetNamespace())
	if err != nil {
		return err
	}
	for name, c := range contacts {
		out.get(name).Served = c.Served
		out.get(name).Neighbors = c.Neighbors
	}
	return nil
}

// lastLogged returns the time of a container's last line in Unix nanoseconds, or 0.
func (r *Reporter) lastLogged(ctx context.Context, id container.ID) (at int64) {
	_ = r.Logs(ctx, id, container.LogOptions{Tail: 1}, func(line container.LogLine) error { // it may have been removed
		at = line.Time.UnixNano()
		return nil
	})
	return at
}

func (r *Reporter) contacts(namespace string) (map[string]dataplane.Contacts, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	start := time.Now()
	maps.DeleteFunc(r.scans, func(_ string, s scan) bool { return !start.Before(s.expires) })
	if s, ok := r.scans[namespace]; ok {
		return s.contacts, nil
	}

	contacts, err := r.Network.Contacts(namespace)
	if err != nil {
		return nil, err
	}
	if r.scans == nil {
		r.scans = map[string]scan{}
	}
	r.scans[namespace] = scan{contacts: contacts, expires: start.Add(max(minScanInterval, scanPace*time.Since(start)))}
	return contacts, nil
}
