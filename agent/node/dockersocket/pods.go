package dockersocket

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composename"
)

// Like a Docker engine, a socket has the statistics and the logs of its own node's containers only.

// A replica is the container on this node that an entry stands for at one time.
type replica struct {
	pod       *corev1.Pod
	container *corev1.Container
}

// replicaOf returns nil if the node has no such container. The Pods of a service are numbered by their age,
// those that have not ended first.
func (s *socket) replicaOf(e *entry) *replica {
	var replicas []*replica
	name := composename.Object(e.Service)
	for _, row := range s.cfg.Replica.Store().List(object.KindPod, e.namespace, object.LabelIndex(release.LabelService, e.workload)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil || pod.Spec.NodeName != s.cfg.Node || !release.InProject(e.namespace, pod.Labels) {
			continue // the Pod's worker reports an error
		}

		containers := slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers)
		if i := slices.IndexFunc(containers, func(c corev1.Container) bool { return c.Name == name }); i >= 0 {
			replicas = append(replicas, &replica{pod, &containers[i]})
		}
	}

	slices.SortFunc(replicas, func(a, b *replica) int {
		byAge := a.pod.CreationTimestamp.Compare(b.pod.CreationTimestamp.Time)
		if a.rank() == rankFinished {
			byAge = -byAge // the latest run
		}
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), byAge, cmp.Compare(a.pod.Name, b.pod.Name))
	})
	if e.number > len(replicas) {
		return nil
	}
	return replicas[e.number-1]
}

const (
	rankCurrent = iota
	rankTerminating
	rankFinished
)

func (r *replica) rank() int {
	switch {
	case core.PodFinished(r.pod):
		return rankFinished
	case r.pod.DeletionTimestamp != nil:
		return rankTerminating
	}
	return rankCurrent
}

// A machine describes the node's host.
type machine struct {
	system, kernel string
	cpus, memory   int64
}

func (s *socket) machine() machine {
	node := &corev1.Node{}
	if row, ok := s.cfg.Replica.Store().Get(state.Key{Kind: object.KindNode, Name: s.cfg.Node}); ok {
		if stored, err := object.Decode[corev1.Node](row); err == nil {
			node = stored
		}
	}

	status := &node.Status
	return machine{
		system: status.NodeInfo.OSImage, kernel: status.NodeInfo.KernelVersion,
		cpus: max(1, status.Capacity.Cpu().Value()), memory: status.Capacity.Memory().Value(),
	}
}

// follow returns the context of a stream about an entry. It is done when the agent stops, or when the socket
// no longer has the entry or allowed is false. Without room for the stream, follow answers and returns nil.
func (s *socket) follow(w http.ResponseWriter, r *http.Request, e *entry, allowed func(*view) bool) (_ context.Context, end func()) {
	if s.followers.Add(1) > maxFollowers {
		s.followers.Add(-1)
		writeError(w, http.StatusTooManyRequests, fmt.Errorf("this socket already has %d streams of statistics and logs", maxFollowers))
		return nil, nil
	}

	ctx, cancel := context.WithCancel(r.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		for v := s.view.Load(); v.find(e.id) != nil && allowed(v); v = s.view.Load() {
			select {
			case <-v.replaced:
			case <-s.stopping:
				return
			case <-ctx.Done():
				return
			}
		}
	}()

	return ctx, func() {
		cancel()
		<-done
		s.followers.Add(-1)
	}
}

// isRunning reports whether the newest view lists an entry as running.
func (s *socket) isRunning(e *entry) bool {
	newest := s.view.Load().find(e.id)
	return newest != nil && newest.running
}

// sleep reports false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
