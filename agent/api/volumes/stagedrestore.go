package volumes

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxBoundAtOnce is the number of claims after which a transaction takes no further group. It keeps
// the transaction well below consensus.MaxTxnBytes.
const maxBoundAtOnce = 256

// stagedRestoreHandler implements StagedRestoreService.
type stagedRestoreHandler struct {
	*Server
	skeinv1connect.UnimplementedStagedRestoreServiceHandler
}

// A stagedRestore is the leader's state of one RunRestore call. It is only in memory. After a change of
// leader, the nodes' reports lead to DiscardAbandoned.
type stagedRestore struct {
	*Server
	stream  skeinv1connect.StagedRestoreServiceRunRestoreServerStream
	groups  []*groupRestore
	cleanup []func()
}

// RunRestore names the new volumes of a restore, and binds them when the client requests it.
func (h *stagedRestoreHandler) RunRestore(ctx context.Context, stream skeinv1connect.StagedRestoreServiceRunRestoreServerStream) error {
	if !h.Cfg.Consensus.IsLeader() {
		return backend.ErrNotLeader
	}
	// Another leader deletes the volumes, so the call must not continue if this node leads again.
	leading, cancel := h.UntilLeaderReplaced(ctx, h.Cfg.Name)
	defer cancel()

	r := &stagedRestore{Server: h.Server, stream: stream}
	defer r.release()

	err := r.run(leading)
	if err == nil {
		return nil
	}
	if leading.Err() != nil && ctx.Err() == nil {
		return backend.Errorf(connect.CodeUnavailable, backend.ExitNoLeader, "run the command again", "the leader changed during the restore")
	}
	for _, g := range r.groups {
		h.discard(ctx, g.restore)
	}
	return err
}

func (r *stagedRestore) run(ctx context.Context) error {
	steps := []func(context.Context, *skeinv1.RunRestoreRequest) (*skeinv1.RunRestoreResponse, error){r.place, r.accept, r.bind}
	for _, step := range steps {
		req, err := r.receive(ctx)
		if err != nil {
			return err
		}
		res, err := step(ctx, req)
		if err != nil {
			return err
		}
		if err := r.stream.Send(res); err != nil {
			return err
		}
	}
	return nil
}

// receive returns the next request. Unlike the stream's method, it also returns once ctx is done.
func (r *stagedRestore) receive(ctx context.Context) (*skeinv1.RunRestoreRequest, error) {
	var req *skeinv1.RunRestoreRequest
	received := make(chan error, 1)
	go func() {
		var err error
		req, err = r.stream.Receive()
		received <- err
	}()

	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case err := <-received:
		if errors.Is(err, io.EOF) {
			return nil, context.Canceled // the client has given up
		}
		return req, err
	}
}

func (r *stagedRestore) release() {
	for _, cleanup := range r.cleanup {
		cleanup()
	}
}

// place chooses the IDs of the new volumes, and enters them in the ledger.
func (r *stagedRestore) place(ctx context.Context, req *skeinv1.RunRestoreRequest) (*skeinv1.RunRestoreResponse, error) {
	if err := checkGroups(req.GetStart().GetGroups()); err != nil {
		return nil, err
	}

	res := &skeinv1.RunRestoreResponse{}
	for _, requested := range req.GetStart().GetGroups() {
		g, err := r.placeGroup(ctx, requested, req.GetStart().GetReplace())
		if err != nil {
			return nil, err
		}
		r.groups = append(r.groups, g)
		res.Targets = append(res.Targets, r.targetOf(g.restore))
	}
	return res, nil
}

func checkGroups(groups []*skeinv1.RestoreGroup) error {
	if len(groups) == 0 {
		return backend.BadRequest("the first message must list the claims")
	}

	seen := map[string]bool{}
	for _, g := range groups {
		if g.GetNamespace() == "" || len(g.GetClaims()) == 0 {
			return backend.BadRequest("each group must have a namespace and a claim")
		}
		for _, claim := range g.GetClaims() {
			name := g.GetNamespace() + "/" + claim
			if seen[name] {
				return backend.BadRequest("the claim %.300q is listed twice", name)
			}
			seen[name] = true
		}
	}
	return nil
}

func (r *stagedRestore) placeGroup(ctx context.Context, requested *skeinv1.RestoreGroup, replace bool) (*groupRestore, error) {
	restore := volumeops.Restore{Namespace: requested.GetNamespace(), Replace: replace, Cluster: r.Cfg.Cluster.ID}
	var sources []restoreSource
	for _, claim := range requested.GetClaims() {
		restore.Volumes = append(restore.Volumes, volumeops.RestoredVolume{Claim: claim, ID: "pvc-" + r.Cfg.UID()})
		sources = append(sources, restoreSource{claim: claim})
	}

	placement, err := r.placeRestore(ctx, restore, requested.GetNode(), sources)
	if err != nil {
		return nil, err
	}
	restore.Node = placement.Node
	r.cleanup = append(r.cleanup, placement.Release, r.protectStaged(restore.Volumes))

	return &groupRestore{claim: requested.GetClaims()[0], restore: restore, placement: placement}, nil
}

func (s *Server) targetOf(restore volumeops.Restore) *skeinv1.StageTarget {
	target := &skeinv1.StageTarget{Namespace: restore.Namespace, Node: restore.Node, Volumes: map[string]string{}}
	for _, v := range restore.Volumes {
		target.Volumes[v.Claim] = v.ID
	}

	// Any other node would forward the data to a voter.
	if node, exists := s.Node(restore.Node); exists && s.NodeIsVoter(restore.Node) {
		target.Addresses = apiservers.Clean([]string{node.Annotations[apiservers.Annotation], node.Annotations[object.AnnotationAdvertise]})
	}
	return target
}

// accept records what the nodes have written. It is the last step that fails without any change, so it
// checks all that does not depend on the objects of the backup.
func (r *stagedRestore) accept(ctx context.Context, req *skeinv1.RunRestoreRequest) (*skeinv1.RunRestoreResponse, error) {
	if len(req.GetStaged()) != len(r.groups) {
		return nil, backend.BadRequest("the second message must have the result of each group")
	}

	for i, g := range r.groups {
		for j := range g.restore.Volumes {
			v := &g.restore.Volumes[j]
			staged := req.GetStaged()[i].GetVolumes()[v.Claim]
			if staged.GetFilled() == nil {
				return nil, backend.BadRequest("the backup lists the claim %s/%s, but its archive lacks it", g.restore.Namespace, v.Claim)
			}
			recordFill(v, staged.GetFilled(), staged.GetDeviceBytes())
			g.filled = append(g.filled, staged.GetFilled())
		}
		g.markCompanions()

		if err := r.checkReady(g.restore.Node); err != nil {
			return nil, err
		}
		if err := r.reserveImages(ctx, &g.restore, g.placement); err != nil {
			return nil, err
		}
	}
	return &skeinv1.RunRestoreResponse{}, nil
}

// bind binds all claims to their new volumes.
func (r *stagedRestore) bind(ctx context.Context, req *skeinv1.RunRestoreRequest) (_ *skeinv1.RunRestoreResponse, err error) {
	if !req.GetBind() {
		return nil, backend.BadRequest("the third message must request the binding")
	}
	ctx, end, err := r.BeginDataWork(ctx, backend.DataWork{Name: "a restore", Namespace: r.namespace(), IfStuck: true})
	if err != nil {
		return nil, err
	}
	defer func() { err = end(err) }()

	for _, g := range r.groups {
		if err := r.recheck(ctx, g); err != nil {
			return nil, err
		}
	}

	startedAt := r.Cfg.Now()
	results, err := r.bindGroups(ctx)
	if err != nil {
		return nil, err
	}
	return r.report(ctx, results, startedAt)
}

// namespace returns the namespace of all groups, or "" if they have several.
func (r *stagedRestore) namespace() string {
	first := r.groups[0].restore.Namespace
	if slices.ContainsFunc(r.groups, func(g *groupRestore) bool { return g.restore.Namespace != first }) {
		return ""
	}
	return first
}

// recheck repeats the checks of a group, because the client has written the claims and storage classes.
func (r *stagedRestore) recheck(ctx context.Context, g *groupRestore) error {
	g.restore.Replace = g.restore.Replace || r.onlyLostData(g.restore)
	if err := r.checkReady(g.restore.Node); err != nil {
		return err
	}
	return r.reserveImages(ctx, &g.restore, g.placement)
}

func (r *stagedRestore) bindGroups(ctx context.Context) (results []volumeops.RestoreResult, _ error) {
	var batch []volumeops.Restore
	claims := 0
	for i, g := range r.groups {
		batch = append(batch, g.restore)
		claims += len(g.restore.Volumes)
		if claims < maxBoundAtOnce && i < len(r.groups)-1 {
			continue
		}

		bound, err := r.Store.Volumes().BindAllRestored(ctx, batch)
		if err != nil {
			return nil, err
		}
		results = append(results, bound...)
		batch = nil
		claims = 0
	}
	return results, nil
}

func (r *stagedRestore) report(ctx context.Context, results []volumeops.RestoreResult, startedAt time.Time) (*skeinv1.RunRestoreResponse, error) {
	res := &skeinv1.RunRestoreResponse{}
	for i, g := range r.groups {
		g.omitted = slices.DeleteFunc(slices.Clone(g.placement.Related), func(claim string) bool { return r.includes(g.restore.Namespace, claim) })
		out, err := r.reportRestore(ctx, g, results[i], startedAt, restartWait)
		if err != nil {
			return nil, err
		}
		res.Restored = append(res.Restored, out)
	}
	return res, nil
}

func (r *stagedRestore) includes(namespace, claim string) bool {
	isClaim := func(v volumeops.RestoredVolume) bool { return v.Claim == claim }
	return slices.ContainsFunc(r.groups, func(g *groupRestore) bool {
		return g.restore.Namespace == namespace && slices.ContainsFunc(g.restore.Volumes, isClaim)
	})
}
