package streaming

import (
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// A node that searches sends a message at least once per historyKeepalive, and is skipped if it
	// sends none for historyTimeout.
	historyKeepalive = time.Second
	historyTimeout   = 10 * time.Second
	maxHistoryBytes  = 4 << 20 // per message
)

var errNoResponse = errors.New("no response")

// HistoryClient returns a client for the archive of another node.
func HistoryClient(transport http.RoundTripper, node string) skeinv1connect.HistoryPeerServiceClient {
	return skeinv1connect.NewHistoryPeerServiceClient(connect.NewClient(connecthttp.NewTransport(
		&http.Client{Transport: transport}, "http://"+node, connecthttp.WithReadMaxBytes(maxHistoryBytes))))
}

// historyHandler implements HistoryPeerService.
type historyHandler struct{ *Server }

func (h historyHandler) AppendHistory(ctx context.Context, req *skeinv1.AppendHistoryRequest) (*skeinv1.AppendHistoryResponse, error) {
	if h.Cfg.History == nil {
		return nil, backend.Errorf(connect.CodeUnimplemented, backend.ExitFailed, "", "this node has no archive")
	}
	if err := h.Cfg.History.AppendReplicas(ctx, identity.PeerName(ctx), req.GetBlocks()); err != nil {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "store log replicas: %v", err)
	}
	return &skeinv1.AppendHistoryResponse{}, nil
}

func (h historyHandler) ReadHistory(ctx context.Context, req *skeinv1.ReadHistoryRequest, stream skeinv1connect.HistoryPeerServiceReadHistoryServerStream) error {
	if err := h.RequireVoter(ctx); err != nil {
		return err
	}
	return h.readLocalHistory(ctx, req, stream.Send)
}

// readLocalHistory sends batches of the matching lines in this node's archive.
func (s *Server) readLocalHistory(ctx context.Context, req *skeinv1.ReadHistoryRequest, send func(*skeinv1.LogsResponse) error) error {
	pattern, err := compileGrep(req.GetGrep())
	if err != nil || s.Cfg.History == nil {
		return err
	}
	out := &batcher{send: send}
	filter := newGrep(pattern, out.add)
	sent := time.Now()
	scanned := 0
	err = s.Cfg.History.Read(ctx, req, func(line *skeinv1.LogsResponse) error {
		scanned += len(line.GetLine()) + lineOverhead
		if scanned > 64<<10 {
			scanned = 0
			if time.Since(sent) > historyKeepalive {
				if err := send(&skeinv1.LogsResponse{}); err != nil {
					return err
				}
				sent = time.Now()
			}
		}
		return filter.add(line)
	})
	if err == nil {
		err = filter.flush()
	}
	if err == nil {
		err = out.flush()
	}
	if err != nil && ctx.Err() == nil {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
	}
	return err
}

func (s *Server) readNodeHistory(ctx context.Context, node string, req *skeinv1.ReadHistoryRequest, send func(*skeinv1.LogsResponse) error) error {
	if node == s.Cfg.Name {
		return s.readLocalHistory(ctx, req, send)
	}
	remote, err := HistoryClient(s.Cfg.Peers.Transport(), node).ReadHistory(ctx, req)
	if err != nil {
		return err
	}
	defer func() { _ = remote.Close() }()
	for {
		msg, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := send(msg); err != nil {
			return err
		}
	}
}

// withTimeout passes the messages of read to send. It returns errNoResponse if read produces none
// for historyTimeout, and does not wait for a read that is stuck on a disk.
func withTimeout(ctx context.Context, read func(context.Context, func(*skeinv1.LogsResponse) error) error, send func(*skeinv1.LogsResponse) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	messages := make(chan *skeinv1.LogsResponse)
	done := make(chan error, 1)
	go func() {
		done <- read(ctx, func(msg *skeinv1.LogsResponse) error {
			select {
			case messages <- msg:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	}()
	timer := time.NewTimer(historyTimeout)
	defer timer.Stop()
	for {
		select {
		case msg := <-messages:
			if err := send(msg); err != nil {
				return err
			}
			timer.Reset(historyTimeout)
		case err := <-done:
			return err
		case <-timer.C:
			return errNoResponse
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// A fanOut reads the archives of all nodes.
type fanOut struct {
	mu     sync.Mutex
	failed map[string][]string // nodes by what happened to them
}

func (s *Server) isDown(health map[string]backend.Health, node string) bool {
	h, known := health[node]
	return node != s.Cfg.Name && (!known || h.State == "dead")
}

// readArchives adds the archive of each node as a source of order.
func (s *Server) readArchives(ctx context.Context, req *skeinv1.ReadHistoryRequest, order *timeline) *fanOut {
	f := &fanOut{failed: map[string][]string{}}
	health := s.Cfg.Peers.Health()
	nodes := []string{s.Cfg.Name}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if row.Key.Name != s.Cfg.Name {
			nodes = append(nodes, row.Key.Name)
		}
	}
	for _, node := range nodes {
		if s.isDown(health, node) {
			f.fail(node, "down")
			continue
		}
		src := order.source()
		go func() {
			defer order.end(src)
			err := withTimeout(ctx, func(ctx context.Context, send func(*skeinv1.LogsResponse) error) error {
				return s.readNodeHistory(ctx, node, req, send)
			}, func(msg *skeinv1.LogsResponse) error {
				if len(msg.GetBatch()) == 0 {
					return nil
				}
				return order.put(ctx, src, msg)
			})
			switch {
			case err == nil:
			case connect.CodeOf(err) == connect.CodeUnimplemented:
				f.fail(node, "no archive")
			case backend.HasCode(err, connect.CodeFailedPrecondition), connect.CodeOf(err) == connect.CodeFailedPrecondition:
				f.fail(node, s.ErrorText(ctx, err))
			default:
				f.fail(node, "not responding")
			}
		}()
	}
	return f
}

func (f *fanOut) fail(node, reason string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failed[reason] = append(f.failed[reason], node)
}

// notice describes the nodes that could not be read, or returns "" if there are none.
func (f *fanOut) notice() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var parts []string
	for _, reason := range slices.Sorted(maps.Keys(f.failed)) {
		nodes := slices.Sorted(slices.Values(f.failed[reason]))
		if len(nodes) > 5 {
			nodes = append(nodes[:4], "and "+backend.Plural(len(nodes)-4, "other"))
		}
		parts = append(parts, strings.Join(nodes, ", ")+" ("+reason+")")
	}
	if len(parts) == 0 {
		return ""
	}
	return "cannot read the archive on " + strings.Join(parts, "; ") + "; using the replicas on other nodes"
}

// historyStart returns the creation time, in Unix seconds, of the oldest objects whose history the
// caller may read in a namespace. Only a caller with the cluster-wide permission may read the
// history of an earlier namespace that had the same name.
func (s *Server) historyStart(ctx context.Context, namespace string, action authz.Attributes) int64 {
	if s.Allowed(ctx, action) {
		return 0
	}
	if row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: namespace}); ok {
		if ns, err := object.Decode[corev1.Namespace](row); err == nil {
			return ns.CreationTimestamp.Unix()
		}
	}
	return math.MaxInt64
}
