package bootstrap

import (
	"context"
	"crypto"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
)

// errNewGeneration makes the agent exit after it learns of a newer generation. The shim then starts
// a new agent, which joins that generation. Containers keep running.
var errNewGeneration = errors.New("the cluster was re-formed without this node; restarting to rejoin it")

const (
	generationQueryTimeout  = 3 * time.Second // per query
	generationQueryInterval = 2 * time.Second // minimum time between queries to one address
)

// GenerationWatch queries nodes that reject this node's connections, to find out whether the
// cluster was re-formed or this node was removed.
type GenerationWatch struct {
	dataDir  string
	id       *identity.Identity
	dial     func(ctx context.Context, network, addr string) (net.Conn, error)
	log      *slog.Logger
	refusals chan string // addresses that rejected a connection
}

// NewGenerationWatch returns a GenerationWatch for the node in dataDir.
func NewGenerationWatch(dataDir string, id *identity.Identity, dial func(ctx context.Context, network, addr string) (net.Conn, error), log *slog.Logger) *GenerationWatch {
	return &GenerationWatch{dataDir: dataDir, id: id, dial: dial, log: log, refusals: make(chan string, 16)}
}

// Refused is called when the node at addr rejects a connection from this node.
func (w *GenerationWatch) Refused(addr string) {
	select {
	case w.refusals <- addr:
	default: // the next rejection triggers the query
	}
}

// Run queries the nodes that reject connections, and returns an error if the agent must exit. It
// accepts a new generation only if the CA signed it. It accepts that this node was removed only if
// an enrolled leader reports the removal.
func (w *GenerationWatch) Run(ctx context.Context, enrolled func(name string, key crypto.PublicKey) error) error {
	lastQuery := map[string]time.Time{}
	for {
		var addr string
		select {
		case <-ctx.Done():
			return nil
		case addr = <-w.refusals:
		}
		if time.Since(lastQuery[addr]) < generationQueryInterval {
			continue
		}
		if len(lastQuery) > 1000 {
			clear(lastQuery)
		}
		lastQuery[addr] = time.Now()
		leader, err := w.query(ctx, addr, enrolled)
		if err == nil && leader != "" {
			_, err = w.query(ctx, leader, enrolled)
		}
		if err != nil {
			return err
		}
	}
}

// query asks the node at addr for its generation. If that node names another node as the leader,
// query returns the leader's address. It returns an error if the agent must exit.
func (w *GenerationWatch) query(ctx context.Context, addr string, enrolled func(string, crypto.PublicKey) error) (leader string, err error) {
	queryCtx, cancel := context.WithTimeout(ctx, generationQueryTimeout)
	reply, err := w.id.QueryGeneration(queryCtx, addr, w.dial)
	cancel()
	if err != nil {
		w.log.Debug("cannot query the cluster generation from a node that rejected the connection", "addr", addr, "err", err)
		return "", nil // retried at the next rejection
	}
	own := w.id.Generation()
	switch gen := reply.Epoch; {
	case gen.Newer(own):
		if err := identity.SaveGeneration(filepath.Join(w.dataDir, GenerationFile), gen); err != nil {
			w.log.Error("cannot save the new cluster generation", "err", err)
			return "", nil
		}
		w.log.Warn("the cluster was re-formed", "by", gen.Node, "at", gen.At, "generation", gen.Number, "was", own.Number)
		return "", errNewGeneration
	case gen.Number == own.Number && gen.Lineage != own.Lineage:
		w.log.Error(`the cluster was re-formed on two nodes independently; run "skeind recover" again on the node whose data you want to keep`, "addr", addr, "generation", gen.Lineage, "own", own.Lineage)
	case own.Newer(gen): // ignore replies from an older generation
	case reply.Removed && enrolled(reply.By, reply.Key) == nil:
		return "", MarkRemoved(w.dataDir, w.id.Name(), reply.By, w.log)
	default:
		return reply.Leader, nil
	}
	return "", nil
}
