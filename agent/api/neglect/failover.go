package neglect

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	survivalTimeout = 2 * time.Second
	// survivalPacing is how many times as long as a prediction took its result is reused. That keeps
	// it current in a small cluster, and cheap in a large one.
	survivalPacing = 50
)

type survivalCache struct {
	mu    sync.Mutex
	until time.Time
	risks map[string]*skeinv1.CheckSurvivalResponse
	err   error
}

// Risks describes, by namespace, the services that would stay down with their node. It reports none
// if the cluster is too small for anything to survive. The caller must not modify the result.
func (f *Finder) Risks(ctx context.Context) (map[string]*skeinv1.CheckSurvivalResponse, error) {
	c := &f.survival
	c.mu.Lock()
	defer c.mu.Unlock()
	start := time.Now()
	if start.Before(c.until) || f.server.Cfg.Placement == nil {
		return c.risks, c.err
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), survivalTimeout)
	defer cancel()
	c.risks, c.err = f.server.Cfg.Placement.SurvivalByNamespace(ctx, backend.SurvivalRequest{Objects: f.services(), ReadsStatus: true})
	c.until = start.Add(survivalPacing * time.Since(start))
	return c.risks, c.err
}

func (f *Finder) missingFailover(ctx context.Context) (notes []Note, _ error) {
	const details = `run "skein doctor failover"`
	for name, health := range f.server.Cfg.Peers.Health() {
		_, isMember := f.server.Node(name)
		if isMember && health.State != "alive" {
			return nil, nil // that is a problem, and the cause of most risks
		}
	}

	risks, err := f.Risks(ctx)
	if err != nil {
		notes = append(notes, Note{Topic: Failover, Text: "could not check whether every service would survive the loss of a node", Remedy: details})
	}
	for _, namespace := range slices.Sorted(maps.Keys(risks)) {
		risk := risks[namespace]
		notes = append(notes, Note{Topic: Failover, Namespace: namespace, Text: "in " + namespace + ", " + risk.GetSummary(), Remedy: cmp.Or(risk.GetFix(), details)})
	}
	return notes, nil
}
