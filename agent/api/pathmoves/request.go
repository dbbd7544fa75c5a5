package pathmoves

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// liveFormat is the first stored format with the phase Syncing, with uploads and with holders.
	liveFormat = 17

	maxID = 64
	// maxAttempts limits how often a transaction is planned again after a conflict.
	maxAttempts    = 10
	defaultTimeout = 5 * time.Minute
	pollInterval   = 200 * time.Millisecond
)

type handler struct {
	*Server
	skeinv1connect.UnimplementedPathMoveServiceHandler
}

// PlanPathMove describes the move that MovePaths would start.
func (h *handler) PlanPathMove(ctx context.Context, req *skeinv1.MovePathsRequest) (*skeinv1.PathMovePlan, error) {
	if err := h.check(req); err != nil {
		return nil, err
	}
	p, err := h.prepare(ctx, backend.NamespaceOrDefault(req.GetNamespace()), req)
	if err != nil {
		return nil, err
	}

	out := &skeinv1.PathMovePlan{}
	move := p.project.Status.Move
	if p.isStored || len(move.Paths()) == 0 {
		return out, nil
	}
	for _, v := range move.Volumes {
		out.Paths = append(out.Paths, &skeinv1.PlannedPath{Path: v.Path, Claim: v.Claim, Bytes: v.Bytes})
	}
	for _, u := range move.Uploads {
		out.Paths = append(out.Paths, &skeinv1.PlannedPath{Path: u.Path, Secret: u.Secret})
	}
	out.Notes = move.Notes
	out.Services, err = h.stoppedServices(p.project)
	return out, err
}

// stoppedServices returns the sorted names of the workloads that a project's move restarts.
func (s *Server) stoppedServices(p *placement.ProjectPlacement) (names []string, _ error) {
	workloads, err := object.Workloads(s.Cfg.Consensus.Store(), p.Namespace)
	if err != nil {
		return nil, err
	}

	for _, obj := range workloads {
		if !hasEnded(obj) && mountsAny(obj, p.Status.Move) {
			names = append(names, obj.GetName())
		}
	}
	slices.Sort(names)
	return names, nil
}

// mountsAny reports whether a workload has a bind mount within one of the paths of a move.
func mountsAny(obj object.Object, move *inplace.Move) bool {
	return slices.ContainsFunc(placement.Paths(templateOf(obj)), func(name string) bool {
		return slices.ContainsFunc(move.Paths(), func(moved string) bool { return inplace.Within(name, moved) })
	})
}

// MovePaths starts a move, and reports its progress until the services run again.
func (h *handler) MovePaths(ctx context.Context, req *skeinv1.MovePathsRequest, stream skeinv1connect.PathMoveServiceMovePathsServerStream) error {
	if req.GetId() == "" || len(req.GetId()) > maxID {
		return backend.BadRequest("the request needs an ID")
	}
	if err := h.check(req); err != nil {
		return err
	}

	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	id, err := h.start(ctx, namespace, req)
	for attempt := 1; attempt < maxAttempts && errors.As(err, new(*state.ConflictError)); attempt++ {
		id, err = h.start(ctx, namespace, req)
	}
	if err != nil {
		return err
	}
	return h.follow(ctx, namespace, id, time.Duration(req.GetTimeoutMs())*time.Millisecond, stream.Send)
}

func (h *handler) check(req *skeinv1.MovePathsRequest) error {
	isInvalid := func(name string) bool { return !path.IsAbs(name) || path.Clean(name) != name }
	if len(req.GetPaths()) == 0 || slices.ContainsFunc(req.GetPaths(), isInvalid) {
		return backend.BadRequest("the request needs absolute paths")
	}
	if !h.Cfg.Consensus.IsLeader() {
		return backend.ErrNotLeader
	}
	return nil
}

// start stores the move for a request unless it has one, and returns that move's ID.
func (s *Server) start(ctx context.Context, namespace string, req *skeinv1.MovePathsRequest) (string, error) {
	p, err := s.prepare(ctx, namespace, req)
	if err != nil {
		return "", err
	}
	id := p.project.Status.Move.ID
	if p.isStored {
		return id, nil
	}

	put, err := object.Put(p.project, object.Version(p.project))
	if err != nil {
		return "", err
	}
	//nolint:forbidigo // only the cluster writes the status, and the procedure has authorized the request
	_, err = s.Cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: append(p.stillIdle, put)})
	return id, err
}

// A prepared request has the placement with the request's move.
type prepared struct {
	project   *placement.ProjectPlacement
	isStored  bool        // an earlier request has started the move
	stillIdle []*logv1.Op // see checkIdle
}

// prepare finds or plans the move for a request. It changes nothing.
func (s *Server) prepare(ctx context.Context, namespace string, req *skeinv1.MovePathsRequest) (*prepared, error) {
	store := s.Cfg.Consensus.Store()
	p, err := object.PlacementOf(store, namespace)
	if err != nil {
		return nil, err
	}
	if p == nil {
		return nil, refuse(`name a claim instead; "skein volume ls" lists them`, "project %s does not run in place", namespace)
	}

	switch move := p.Status.Move; {
	case move != nil && move.ID == req.GetId(), move.Active() && s.continues(p, req):
		return &prepared{project: p, isStored: true}, nil
	case move.Active():
		return nil, refuse("try again when it has ended", "%s is running", move.Describe())
	}

	if s.Cfg.Format != nil && s.Cfg.Format() < liveFormat {
		return nil, refuse(`upgrade every node first; "skein get nodes -o wide" shows their versions`, "a node runs an older version that moves paths differently")
	}
	stillIdle, err := checkIdle(store, namespace)
	if err != nil {
		return nil, err
	}
	p.Status.Move, err = s.plan(ctx, p, req)
	if err != nil {
		return nil, err
	}
	return &prepared{project: p, stillIdle: stillIdle}, nil
}

// continues reports whether a request asks for nothing beyond the running move.
func (s *Server) continues(project *placement.ProjectPlacement, req *skeinv1.MovePathsRequest) bool {
	move := project.Status.Move
	p := &planner{Server: s, project: project, back: req.GetBack()}
	if move.Back != p.back || p.readUsers() != nil {
		return false
	}

	selected, err := p.selectPaths(req.GetPaths())
	return err == nil && !slices.ContainsFunc(selected, func(name string) bool {
		return project.Status.IsOnNode(name) != p.back && !slices.Contains(move.Paths(), name)
	})
}

// follow sends the progress of a move until it is done, or has made none for the timeout.
func (s *Server) follow(ctx context.Context, namespace, id string, timeout time.Duration, send func(*skeinv1.AwaitResponse) error) error {
	if timeout <= 0 {
		timeout = defaultTimeout
	}
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()

	var last pathmoves.Activity
	deadline := time.Now().Add(timeout)
	for s.Cfg.Consensus.IsLeader() {
		current, outcome, err := s.progress(namespace, id)
		if err != nil {
			return err
		}
		if outcome != nil {
			return send(outcome)
		}

		if current != last {
			deadline = time.Now().Add(timeout)
			if err := sendChanges(current, last, send); err != nil {
				return err
			}
			last = current
		}
		if time.Now().After(deadline) {
			return send(&skeinv1.AwaitResponse{
				Done: true, ExitCode: backend.ExitPending, Summary: last.Summary, Error: "no progress for " + timeout.String() + ": " + last.Summary,
				Hint: "the cluster continues; to watch it, run the same command again",
			})
		}

		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return backend.ErrNotLeader
}

func sendChanges(current, last pathmoves.Activity, send func(*skeinv1.AwaitResponse) error) error {
	if current.Summary != last.Summary {
		if err := send(&skeinv1.AwaitResponse{Summary: current.Summary}); err != nil {
			return err
		}
	}
	if current.Transfer == "" {
		return nil
	}
	return send(&skeinv1.AwaitResponse{Transfer: current.Transfer})
}

func failed(hint, format string, args ...any) *skeinv1.AwaitResponse {
	return &skeinv1.AwaitResponse{Done: true, ExitCode: backend.ExitFailed, Error: fmt.Sprintf(format, args...), Hint: hint}
}

// progress returns what a move is doing, or else its outcome.
func (s *Server) progress(namespace, id string) (pathmoves.Activity, *skeinv1.AwaitResponse, error) {
	p, err := object.PlacementOf(s.Cfg.Consensus.Store(), namespace)
	switch {
	case err != nil:
		return pathmoves.Activity{}, nil, err
	case p == nil || p.Status.Move == nil || p.Status.Move.ID != id:
		return pathmoves.Activity{}, failed("run the command again", "the placement of project %s was changed by another command", namespace), nil
	}

	move := p.Status.Move
	switch {
	case move.Active():
		current, known := s.Activity(namespace)
		if !known {
			return pathmoves.Activity{Summary: "preparing"}, nil, nil
		}
		return current, nil, nil
	case move.Error != "":
		return pathmoves.Activity{}, failed("remove the cause, and run the same command again", "%s; the move was canceled, and the data is where it was", move.Error), nil
	}

	for _, claim := range move.Claims {
		if waiting, outcome := s.claimProgress(p, claim); waiting.Summary != "" || outcome != nil {
			return waiting, outcome, nil
		}
	}
	waiting, err := s.unreadyService(p)
	if err != nil || waiting != "" {
		return pathmoves.Activity{Summary: "waiting for " + waiting}, nil, err
	}
	return pathmoves.Activity{}, &skeinv1.AwaitResponse{Done: true, Summary: "done"}, nil
}

// claimProgress returns what is left to do for one of the claims of a move that has ended.
func (s *Server) claimProgress(p *placement.ProjectPlacement, claim string) (pathmoves.Activity, *skeinv1.AwaitResponse) {
	pv := s.VolumeOf(p.Namespace, claim)
	if pv == nil {
		return pathmoves.Activity{}, nil
	}
	name := "persistentvolumeclaim/" + claim
	recorded := s.VolumeState(pv)

	switch move := recorded.Move; {
	case move != nil && move.Problem != "":
		return pathmoves.Activity{Summary: name + " is waiting: " + move.Problem}, nil
	case move.Converts():
		return pathmoves.Activity{Summary: "mirroring " + name, Transfer: fmt.Sprintf("mirroring %s: %d%%", name, move.Percent)}, nil
	case move != nil:
		return pathmoves.Activity{Summary: "moving " + name + " to " + move.To}, nil
	case p.Status.Move.Back:
		return pathmoves.Activity{}, nil
	case !storage.OwnershipOf(pv).Mirrored:
		hint := fmt.Sprintf(`to try again, run "skein volume mirror %s -n %s"`, claim, p.Namespace)
		return pathmoves.Activity{}, failed(hint, "the data is in volumes, but %s is not mirrored%s", name, strings.TrimSuffix(": "+recorded.ConversionProblem, ": "))
	}

	hasMirror := recorded.Mirror != nil && len(recorded.Mirror.InSync()) > 1
	if !hasMirror && len(s.Cfg.Consensus.Store().List(object.KindNode, "", "")) >= storage.MinMirrorNodes {
		return pathmoves.Activity{Summary: "waiting for a mirror of " + name + " to be in sync"}, nil
	}
	return pathmoves.Activity{}, nil
}

// unreadyService names a Deployment that a move has restarted and that is not ready, or returns "".
func (s *Server) unreadyService(p *placement.ProjectPlacement) (string, error) {
	move := p.Status.Move
	for _, row := range s.Cfg.Consensus.Store().List(object.KindDeployment, p.Namespace, "") {
		d, err := object.Decode[appsv1.Deployment](row)
		if err != nil {
			return "", err
		}

		hasClaim := slices.ContainsFunc(podspec.Claims(&d.Spec.Template.Spec), func(name string) bool { return slices.Contains(move.Claims, name) })
		if !mountsAny(d, move) && !hasClaim {
			continue
		}

		desired := kind.Deref(d.Spec.Replicas)
		isCurrent := d.Status.ObservedGeneration >= d.Generation && d.Status.UpdatedReplicas >= desired
		if !isCurrent || d.Status.ReadyReplicas < desired {
			return nameOf(d), nil
		}
	}
	return "", nil
}
