package images

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// pullReportInterval is how often pull progress is sent. One extra report is sent in between if
	// a pull starts or ends.
	pullReportInterval = 500 * time.Millisecond
	// pullWatchDelay is how long an Await waits before it asks for pull progress. Most Pods already
	// have their images and start sooner.
	pullWatchDelay = 500 * time.Millisecond
	// maxPullNodes limits how many nodes one Await follows.
	maxPullNodes = 32
)

// LayerHandler reports image pull progress to other agents.
type LayerHandler struct {
	*Server
	skeinv1connect.UnimplementedLayerServiceHandler
}

// FollowPulls streams this node's pulls until the caller disconnects.
func (l *LayerHandler) FollowPulls(ctx context.Context, _ *skeinv1.FollowPullsRequest, stream skeinv1connect.LayerServiceFollowPullsServerStream) error {
	if err := l.RequireVoter(ctx); err != nil {
		return err
	}
	return l.followPulls(ctx, stream.Send)
}

// followPulls sends this node's pulls immediately and whenever they change.
func (s *Server) followPulls(ctx context.Context, send func(*skeinv1.FollowPullsResponse) error) error {
	if s.Cfg.Pulls == nil {
		<-ctx.Done()
		return nil
	}
	tick := time.NewTicker(pullReportInterval)
	defer tick.Stop()
	var last *skeinv1.FollowPullsResponse
	for early := true; ; {
		pulls, changed := s.Cfg.Pulls()
		current := &skeinv1.FollowPullsResponse{Pulls: pulls}
		if !samePulls(last, current) { // an empty initial list is not sent
			if err := send(current); err != nil {
				return err
			}
			last = current
		}
		if !early {
			changed = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			early = true
		case <-changed:
			early = false
		}
	}
}

// samePulls compares two responses, ignoring elapsed time.
func samePulls(a, b *skeinv1.FollowPullsResponse) bool {
	return slices.EqualFunc(a.GetPulls(), b.GetPulls(), func(p, q *skeinv1.ImagePull) bool {
		return p.GetFetched() == q.GetFetched() && p.GetDone() == q.GetDone() &&
			p.GetLayersDone() == q.GetLayersDone() && p.GetLayers() == q.GetLayers() &&
			p.GetImage() == q.GetImage() && slices.Equal(p.GetPods(), q.GetPods()) && slices.Equal(p.GetFrom(), q.GetFrom())
	})
}

// pullWatcher follows the image pulls of a set of Pods on their nodes.
type pullWatcher struct {
	server     *Server
	ctx        context.Context
	stop       context.CancelFunc
	done       sync.WaitGroup
	updated    notify.Signal
	startTimer *time.Timer
	started    bool // following has begun; only accessed by Until

	mu       sync.Mutex
	pods     map[string]bool // by UID
	nodes    map[string]*skeinv1.FollowPullsResponse
	cancels  map[string]context.CancelFunc
	reported []*skeinv1.ImagePull
}

func (s *Server) NewPullWatcher(ctx context.Context) *pullWatcher {
	p := &pullWatcher{
		server: s, updated: notify.New(), startTimer: time.NewTimer(pullWatchDelay),
		pods: map[string]bool{}, nodes: map[string]*skeinv1.FollowPullsResponse{}, cancels: map[string]context.CancelFunc{},
	}
	p.ctx, p.stop = context.WithCancel(ctx)
	return p
}

func (p *pullWatcher) Close() {
	p.startTimer.Stop()
	p.stop()
	p.done.Wait()
}

// Until sends the pull progress of the unready Pods until changed fires or recheck, if positive,
// has elapsed. It returns backend.ErrTimedOut when deadline fires. It must not be called
// concurrently.
func (p *pullWatcher) Until(ctx context.Context, changed <-chan struct{}, deadline <-chan time.Time, unready []*corev1.Pod, recheck time.Duration, send func(*skeinv1.AwaitResponse) error) error {
	if p.started {
		p.follow(unready)
	}
	var recheckC <-chan time.Time
	if recheck > 0 {
		recheckC = time.After(recheck)
	}
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
			return nil
		case <-recheckC:
			return nil
		case <-deadline:
			return backend.ErrTimedOut
		case <-p.startTimer.C:
			p.started = true
			p.follow(unready)
		case <-p.updated:
			if msg := p.message(); msg != nil {
				if err := send(msg); err != nil {
					return err
				}
			}
		}
	}
}

// Last sends any unreported progress if done is true.
func (p *pullWatcher) Last(done bool, send func(*skeinv1.AwaitResponse) error) error {
	if !done || len(p.updated) == 0 {
		return nil
	}
	if msg := p.message(); msg != nil {
		return send(msg)
	}
	return nil
}

// follow replaces the set of followed Pods. It selects from pods those that may be waiting for an
// image.
func (p *pullWatcher) follow(pods []*corev1.Pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	want := map[string]bool{}
	p.pods = map[string]bool{}
	for _, pod := range pods {
		if node := pod.Spec.NodeName; node != "" && waitsForImage(pod) && (want[node] || len(want) < maxPullNodes) {
			want[node] = true
			p.pods[string(pod.UID)] = true
		}
	}
	for node, cancel := range p.cancels {
		if !want[node] {
			cancel()
			delete(p.cancels, node) // keep the node's last report, which may show the result
		}
	}
	for node := range want {
		if p.cancels[node] == nil {
			ctx, cancel := context.WithCancel(p.ctx)
			p.cancels[node] = cancel
			p.done.Go(func() { p.listen(ctx, node) })
		}
	}
}

// waitsForImage reports whether a Pod has a container that has not started yet, or waits for
// the images of its successor.
func waitsForImage(pod *corev1.Pod) bool {
	if pod.DeletionTimestamp != nil {
		return false
	}
	if core.NextImagesOf(pod) != nil {
		return true
	}
	started := 0
	for _, s := range pod.Status.ContainerStatuses {
		if s.State.Waiting == nil || s.RestartCount > 0 {
			started++
		}
	}
	return started < len(pod.Spec.Containers)
}

// listen receives pull progress from one node until ctx is done. It reconnects with backoff,
// because the node's agent may restart or be too old to support the call.
func (p *pullWatcher) listen(ctx context.Context, node string) {
	receive := func(res *skeinv1.FollowPullsResponse) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		p.nodes[node] = res
		p.updated.Notify()
		return nil
	}
	for backoff := time.Second; ; backoff = min(2*backoff, 30*time.Second) {
		if node == p.server.Cfg.Name {
			_ = p.server.followPulls(ctx, receive) // returns when ctx is done
		} else if stream, err := p.server.Cfg.Peers.Layers(node).FollowPulls(ctx, &skeinv1.FollowPullsRequest{}); err == nil {
			for {
				res, err := stream.Receive()
				if err != nil || receive(res) != nil {
					break
				}
			}
			_ = stream.Close() // the stream has ended
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(backoff):
		}
	}
}

// message returns the progress to report, or nil.
func (p *pullWatcher) message() *skeinv1.AwaitResponse {
	p.mu.Lock()
	defer p.mu.Unlock()
	var list []*skeinv1.ImagePull
	for node, res := range p.nodes {
		for _, pull := range res.GetPulls() {
			if slices.ContainsFunc(pull.GetPods(), func(uid string) bool { return p.pods[uid] }) || p.finishesReported(node, pull) {
				pull = proto.CloneOf(pull)
				pull.Node = node
				pull.Pods = nil
				list = append(list, pull)
			}
		}
	}
	slices.SortFunc(list, func(a, b *skeinv1.ImagePull) int {
		return cmp.Or(cmp.Compare(a.GetNode(), b.GetNode()), cmp.Compare(a.GetImage(), b.GetImage()))
	})
	if len(list) == 0 && len(p.reported) == 0 {
		return nil
	}
	p.reported = list
	return &skeinv1.AwaitResponse{Pulls: list}
}

// finishesReported reports whether pull has finished and was included in the last message. If so,
// the user should also see its result.
func (p *pullWatcher) finishesReported(node string, pull *skeinv1.ImagePull) bool {
	return pull.GetDone() && slices.ContainsFunc(p.reported, func(t *skeinv1.ImagePull) bool {
		return t.GetNode() == node && t.GetImage() == pull.GetImage()
	})
}
