// Package history keeps container output and Events after their objects are deleted.
//
// Each node copies the output of its containers from the shim's files into its archive, and each
// voter does the same with Events. A node also sends its new lines to one other node. Nothing
// records where a replica is: a query asks all nodes and removes duplicates. For that purpose, the
// lines of a container have strictly increasing times.
package history

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/history/archive"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/shim"
)

// Config configures a History.
type Config struct {
	Name      string // of this node
	Dir       string
	Retention time.Duration // 0 disables the archive
	Share     float64       // fraction of the disk that the archive may use
	Shim      shim.Dir
	Store     *state.Store // the Raft state, which is empty unless this node is a voter
	IsLeader  func() bool
	// Alive returns the names of the nodes that are up.
	Alive func() []string
	// Send stores replicas on another node.
	Send   func(ctx context.Context, node string, req *skeinv1.AppendHistoryRequest) error
	Now    func() time.Time
	Logger *slog.Logger
}

// History is one node's part of the cluster's archive.
type History struct {
	cfg        Config
	log        *slog.Logger
	archive    *archive.Archive
	replicator *replicator
	collector  *collector
	appends    chan struct{} // bounds the replica writes that wait for a hung disk
	failing    atomic.Bool   // the last write failed
}

const (
	// interval is the minimum time between two reads of new lines. It accounts for most of the
	// replica's lag.
	interval       = 500 * time.Millisecond
	expireInterval = time.Hour
)

// New returns a History. It does not access the disk.
func New(cfg Config) *History {
	h := &History{cfg: cfg, log: cfg.Logger.With("component", "history"), appends: make(chan struct{}, 4)}
	h.archive = archive.New(archive.Config{Dir: cfg.Dir, Retention: cfg.Retention, Share: cfg.Share, Now: cfg.Now, Space: h.space})
	h.replicator = newReplicator(cfg, h.log)
	h.collector = newCollector(h)
	return h
}

func (h *History) space() (total, free int64, err error) {
	var st syscall.Statfs_t
	if err = syscall.Statfs(h.cfg.Dir, &st); err != nil { // the directory is created with the first line
		err = syscall.Statfs(filepath.Dir(h.cfg.Dir), &st)
	}
	return int64(st.Blocks) * int64(st.Bsize), int64(st.Bavail) * int64(st.Bsize), err //nolint:unconvert // the types depend on the architecture
}

// Run archives, replicates and expires lines until ctx is done.
func (h *History) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if h.cfg.Retention > 0 {
		wg.Go(func() { h.collector.run(ctx) })
		wg.Go(func() { h.replicator.run(ctx) })
		wg.Go(func() { h.archiveEvents(ctx) })
	}
	for delay := time.Minute; sleep(ctx, delay); delay = expireInterval {
		if err := h.archive.Expire(); err != nil {
			h.log.Warn("cannot delete expired logs", "err", err)
		}
	}
	return nil
}

// store writes a block to the local archive. A failure leaves a gap, which queries report unless
// the replica fills it.
func (h *History) store(source *skeinv1.HistorySource, b archive.Block) {
	err := h.archive.Append(source, b)
	if failed := h.failing.Swap(err != nil); err != nil && !failed {
		h.log.Warn("cannot archive logs and events", "err", err)
	}
}

// AppendReplicas stores blocks that another node recorded.
func (h *History) AppendReplicas(ctx context.Context, node string, blocks []*skeinv1.HistoryBlock) error {
	if h.cfg.Retention == 0 {
		return errDisabled
	}
	select {
	case h.appends <- struct{}{}:
		defer func() { <-h.appends }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, b := range blocks {
		if b.GetSource() == nil {
			return archive.ErrInvalid
		}
		b.Source.Node = node // a node cannot append to the streams of another
		if err := h.archive.Append(b.GetSource(), b.GetData()); err != nil {
			return err
		}
	}
	return nil
}

// Read calls the function each for the selected lines on this node, in order of time. It does not
// apply req.Grep.
func (h *History) Read(ctx context.Context, req *skeinv1.ReadHistoryRequest, each func(*skeinv1.LogsResponse) error) error {
	q := archive.Query{Namespace: req.GetNamespace(), Events: req.GetEvents(), Since: req.GetSinceUnixNano(), Until: req.GetUntilUnixNano()}
	if !q.Events {
		var err error
		if q.Match, err = matchPods(req); err != nil {
			return err
		}
	}
	return h.archive.Read(ctx, q, func(r archive.Record) error {
		return each(&skeinv1.LogsResponse{
			Pod: r.Source.GetPod(), Container: r.Source.GetContainer(), TimeUnixNano: r.Time,
			Stderr: r.Stderr, Partial: r.Partial, Line: r.Text, PreviousUnixNano: r.Previous,
		})
	})
}

func matchPods(req *skeinv1.ReadHistoryRequest) (func(*skeinv1.HistorySource) bool, error) {
	var selectors []func(map[string]string) bool
	for _, text := range req.GetLabelSelectors() {
		match, err := object.MatchLabels(text)
		if err != nil {
			return nil, err
		}
		selectors = append(selectors, match)
	}
	names := map[string]bool{} // only owners contain a slash
	for _, name := range slices.Concat(req.GetPods(), req.GetOwners()) {
		names[name] = true
	}
	return func(s *skeinv1.HistorySource) bool {
		if s.GetPodCreatedUnix() < req.GetCreatedSinceUnix() || req.GetContainer() != "" && s.GetContainer() != req.GetContainer() {
			return false
		}
		return names[s.GetPod()] ||
			slices.ContainsFunc(s.GetOwners(), func(owner string) bool { return names[owner] }) ||
			slices.ContainsFunc(selectors, func(match func(map[string]string) bool) bool { return match(s.GetLabels()) })
	}, nil
}

// sleep reports whether d passed before ctx was done.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
