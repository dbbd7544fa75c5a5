package neglect

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	survivalTimeout = 2 * time.Second
	// survivalPacing is how many times as long as a prediction took its result is reused. That keeps
	// it current in a small cluster, and cheap in a large one.
	survivalPacing = 50
)

type survivalCache struct {
	mu    lock
	until time.Time
	risks map[string]*skeinv1.CheckSurvivalResponse
	err   error
}

// ErrDegraded means that a node is down or cannot vote. That is a problem of its own, and a prediction
// would omit the services that are already down with it.
var ErrDegraded = errors.New("a server is not healthy")

// Risks describes, by namespace, the services and claims that would stay down with their node. It reports none
// if the cluster is too small for anything to survive. The caller must not modify the result.
func (f *Finder) Risks(ctx context.Context) (map[string]*skeinv1.CheckSurvivalResponse, error) {
	nodes, err := list[corev1.Node](f.store(), object.KindNode)
	if err != nil {
		return nil, err
	}
	impaired, err := f.impairedVoters()
	if err != nil {
		return nil, err
	}
	isDown := func(node *corev1.Node) bool { return core.NodeStatus(node) == "Lost" }
	if len(impaired) > 0 || slices.ContainsFunc(nodes, isDown) {
		return nil, ErrDegraded
	}

	c := &f.survival
	c.mu.Lock()
	defer c.mu.Unlock()
	start := time.Now()
	if start.Before(c.until) || f.server.Cfg.Placement == nil {
		return c.risks, c.err
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), survivalTimeout)
	defer cancel()
	objects := append(f.services(), f.keysOf(object.KindPersistentVolumeClaim)...)
	c.risks, c.err = f.server.Cfg.Placement.SurvivalByNamespace(ctx, backend.SurvivalRequest{Objects: objects, ReadsStatus: true})
	c.until = start.Add(survivalPacing * time.Since(start))
	return c.risks, c.err
}

func (f *Finder) missingFailover(ctx context.Context) (notes []Note, _ error) {
	const details = `run "skein doctor failover"`
	if len(f.store().List(object.KindNode, "", "")) == storage.MinMirrorNodes-1 {
		return f.singleCopies()
	}

	risks, err := f.Risks(ctx)
	if err != nil && !errors.Is(err, ErrDegraded) {
		notes = append(notes, Note{Topic: Failover, Text: "could not check whether every service would survive the loss of a node", Remedy: details})
	}
	atRisk := &kind{"would not survive the loss of a node", details}
	for _, namespace := range slices.Sorted(maps.Keys(risks)) {
		risk := risks[namespace]
		text := "in " + namespace + ", " + risk.GetSummary()
		notes = append(notes, Note{Topic: Failover, Namespace: namespace, Text: text, Remedy: cmp.Or(risk.GetFix(), details), kind: atRisk})
	}
	return notes, nil
}

// singleCopies finds the volumes without a mirror in a cluster of two nodes. Its operator may expect two
// copies, above all after a third node was removed.
func (f *Finder) singleCopies() (notes []Note, _ error) {
	single := map[string][]string{} // by namespace
	for _, claim := range f.keysOf(object.KindPersistentVolumeClaim) {
		m, err := object.BackupMemberOf(f.store(), claim.Namespace, claim.Name)
		if err != nil {
			return nil, err
		}
		if m == nil {
			continue
		}
		if mirror := object.MirrorOf(f.store(), m.Volume.Name); mirror != nil && len(mirror.Members) == 1 {
			single[claim.Namespace] = append(single[claim.Namespace], claim.Name)
		}
	}

	unmirrored := &kind{"have volumes with one copy", "to mirror them, add a third server, which can be a small witness"}
	for _, namespace := range slices.Sorted(maps.Keys(single)) {
		text := namespace + " has volumes with one copy (" + abbreviate(single[namespace]) + ")"
		notes = append(notes, Note{Topic: Failover, Namespace: namespace, Text: text, Remedy: unmirrored.remedy, kind: unmirrored})
	}
	return notes, nil
}
