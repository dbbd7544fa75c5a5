// Package projectcopies runs a project as an isolated copy of another one, and removes the copy when it
// expires. See DESIGN.md.
package projectcopies

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store/previews"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// maxTTL keeps a lifetime far from the range of a time.Duration.
	maxTTL = 10 * 365 * 24 * time.Hour
	// removalTimeout limits how long a new copy waits for the removal of an earlier one of its name.
	removalTimeout = 30 * time.Second
)

// Server serves ProjectCopyService, and maintains the copies while this node leads.
type Server struct {
	*backend.Server
	images  *images.Server
	volumes *volumes.Server

	mu sync.Mutex
	// busy has a channel for each copy that is being filled or maintained, which is closed afterward.
	busy map[string]chan struct{}

	// fills has a *volumes.CopyProgress for each copy that is being filled, by fillKey.
	fills sync.Map
}

// A fillKey includes the source, because a caller is authorized for the one that it names.
type fillKey struct{ project, source string }

// New returns a Server.
func New(b *backend.Server, i *images.Server, v *volumes.Server) *Server {
	return &Server{Server: b, images: i, volumes: v, busy: map[string]chan struct{}{}}
}

// Register registers the service for clients.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterProjectCopyServiceHandler(server, &handler{Server: s})
}

// ReadData is the permission that a copy needs in its source. The edit role has it.
func ReadData(source string) authz.Attributes {
	return authz.Action("get", "", "persistentvolumeclaims/data").In(source, "")
}

type handler struct {
	*Server
	skeinv1connect.UnimplementedProjectCopyServiceHandler
}

// SetProjectCopy creates a copy or changes its settings.
func (h *handler) SetProjectCopy(ctx context.Context, req *skeinv1.SetProjectCopyRequest) (*skeinv1.SetProjectCopyResponse, error) {
	if req.GetTtlMs() < 0 || req.GetTtlMs() > maxTTL.Milliseconds() {
		return nil, backend.BadRequest("the lifetime of a copy must be positive, and at most ten years")
	}
	if err := checkRequest(req.GetProject(), req.GetClaims()); err != nil {
		return nil, err
	}
	if err := h.awaitRemoval(ctx, req.GetProject()); err != nil {
		return nil, err
	}

	settings, err := h.settings(ctx, req)
	if err != nil {
		return nil, err
	}
	record, result, err := h.Store.Previews().SetCopy(ctx, h.Writer(ctx), settings)
	if err != nil {
		return nil, err
	}

	out := &skeinv1.SetProjectCopyResponse{Source: record.Source, CreatedNamespace: result.CreatedNamespace, Unfilled: record.Unfilled, AllowEgress: record.AllowEgress}
	out.Warning = result.Warning
	out.CreateFirst = settings.ByProjectToken && settings.DryRun
	if settings.TTL > 0 {
		out.ExpiresInMs = new(settings.TTL.Milliseconds())
	} else if record.Expiry != nil {
		out.ExpiresInMs = new(max(0, record.Expiry.At.Sub(h.Cfg.Now()).Milliseconds()))
	}

	return out, nil
}

func checkRequest(project string, claims []*skeinv1.CopiedClaim) error {
	if project == "" {
		return backend.BadRequest("no project specified")
	}

	for i, c := range claims {
		repeats := func(other *skeinv1.CopiedClaim) bool { return other.GetClaim() == c.GetClaim() }
		if c.GetClaim() == "" || c.GetFrom() == "" || slices.ContainsFunc(claims[:i], repeats) {
			return backend.BadRequest("each claim of the copy must be listed once, with a claim of the source")
		}
	}

	return nil
}

// settings translates a request.
func (h *handler) settings(ctx context.Context, req *skeinv1.SetProjectCopyRequest) (previews.CopySettings, error) {
	settings := previews.CopySettings{
		Project: req.GetProject(), Source: req.GetSource(), TTL: time.Duration(req.GetTtlMs()) * time.Millisecond,
		AllowEgress: req.AllowEgress, DryRun: req.GetDryRun(), // a nil AllowEgress keeps the setting
	}

	// The namespace may have been created since the request was authorized.
	settings.ByProjectToken = h.Store.Authorizer().MayCreatePreview(backend.CallerFrom(ctx).User, settings.Project, settings.Source)
	if !settings.ByProjectToken {
		if err := h.Authorize(ctx, authz.Action("update", "", "persistentvolumeclaims/data").In(settings.Project, "")); err != nil {
			return settings, err
		}
	}

	// These settings decide how long the source's data stays in the copy, and where it can go.
	record, _, err := object.ProjectCopyOf(h.Cfg.Consensus.Store(), settings.Project)
	if err == nil && record != nil && (settings.TTL > 0 || req.GetAllowEgress()) {
		err = h.Authorize(ctx, ReadData(record.Source))
	}
	if err != nil {
		return settings, err
	}

	for _, c := range req.GetClaims() {
		hasData, err := h.volumes.HasData(settings.Source, c.GetFrom())
		if err != nil {
			return settings, err
		}
		if hasData {
			settings.Claims = append(settings.Claims, c.GetClaim())
		}
	}

	settings.Images, err = h.images.DeletableRepositories(ctx, req.GetImages())

	return settings, err
}

// awaitRemoval waits while only the record of an earlier copy is left, so that a script can delete a
// copy's namespace and create the copy again. After removalTimeout, the store rejects the request.
func (s *Server) awaitRemoval(ctx context.Context, project string) error {
	rows := s.Cfg.Consensus.Store()
	watch := rows.Changed(state.Selector{Kind: cluster.KindProjectCopy})
	defer watch.Close()

	timeout := time.NewTimer(removalTimeout)
	defer timeout.Stop()

	for {
		_, isCopy := rows.Get(object.ProjectCopyKey(project))
		_, hasNamespace := rows.Get(state.Key{Kind: object.KindNamespace, Name: project})
		if !isCopy || hasNamespace {
			return nil
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout.C:
			return nil
		case <-watch.C():
		}
	}
}

// FillProjectCopy copies the source's data into the unfilled claims.
func (h *handler) FillProjectCopy(ctx context.Context, req *skeinv1.FillProjectCopyRequest) (*skeinv1.FillProjectCopyResponse, error) {
	if err := checkRequest(req.GetProject(), req.GetClaims()); err != nil {
		return nil, err
	}

	changed := h.Cfg.Consensus.LeaderChanged()
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(h.awaitAbort(ctx, req.GetProject(), changed)) }()

	out, err := h.fill(ctx, req)
	if err == nil {
		err = h.volumes.AwaitCopiedClaims(ctx, req.GetProject(), out)
	}
	if err != nil && errors.Is(context.Cause(ctx), backend.ErrNotLeader) {
		return nil, backend.ErrNotLeader
	}
	if err != nil && h.isDeleted(req.GetProject()) {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "to create it anew, run the command again",
			"project %s was deleted during the copy", req.GetProject())
	}

	return out, err
}

// awaitAbort returns the reason for which a fill must stop.
func (s *Server) awaitAbort(ctx context.Context, project string, leaderChanged <-chan struct{}) error {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindNamespace})
	defer watch.Close()

	for !s.isDeleted(project) {
		select {
		case <-leaderChanged: // the next leader discards the pending volumes, so no node may continue to write them
			return backend.ErrNotLeader
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
		}
	}
	return context.Canceled
}

// isDeleted reports whether a project is a copy whose namespace is deleted, or is being deleted.
func (s *Server) isDeleted(project string) bool {
	rows := s.Cfg.Consensus.Store()
	_, isCopy := rows.Get(object.ProjectCopyKey(project))
	row, exists := rows.Get(state.Key{Kind: object.KindNamespace, Name: project})
	if !isCopy || !exists {
		return isCopy
	}

	namespace, err := object.Decode[corev1.Namespace](row)
	return err == nil && namespace.DeletionTimestamp != nil
}

func (s *Server) fill(ctx context.Context, req *skeinv1.FillProjectCopyRequest) (_ *skeinv1.FillProjectCopyResponse, err error) {
	ctx, end, err := s.BeginDataWork(ctx, backend.DataWork{Name: "the copy of its data to a preview", Namespace: backend.NamespaceOrDefault(req.GetSource())})
	if err != nil {
		return nil, err
	}
	defer func() { err = end(err) }()

	project := req.GetProject()
	if err := s.lock(ctx, project); err != nil {
		return nil, err
	}
	defer s.unlock(project)

	record, _, err := object.ProjectCopyOf(s.Cfg.Consensus.Store(), project)
	if err != nil {
		return nil, err
	}
	if record == nil || record.Expired || record.Source != req.GetSource() { // the caller is authorized for that source
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "project %s is not a copy of %s, or has expired", project, req.GetSource())
	}

	// An earlier attempt may have bound a claim without recording it.
	unfilled, err := s.Store.Previews().ClaimsWithoutData(record, record.Unfilled)
	if err != nil {
		return nil, err
	}
	err = s.Store.Previews().UpdateCopy(ctx, project, func(current *cluster.ProjectCopy) bool {
		before := len(current.Unfilled)
		current.Unfilled = slices.DeleteFunc(current.Unfilled, func(claim string) bool {
			return slices.Contains(record.Unfilled, claim) && !slices.Contains(unfilled, claim)
		})
		return len(current.Unfilled) < before
	})
	if err != nil {
		return nil, err
	}

	claims := slices.DeleteFunc(slices.Clone(req.GetClaims()), func(c *skeinv1.CopiedClaim) bool { return !slices.Contains(unfilled, c.GetClaim()) })

	key := fillKey{project: project, source: record.Source}
	progress := &volumes.CopyProgress{}
	s.fills.Store(key, progress)
	defer s.fills.Delete(key)

	return s.volumes.CopyClaims(ctx, record, claims, progress)
}

// GetFillProgress returns the progress of FillProjectCopy.
func (h *handler) GetFillProgress(_ context.Context, req *skeinv1.GetFillProgressRequest) (*skeinv1.GetFillProgressResponse, error) {
	out := &skeinv1.GetFillProgressResponse{}
	if progress, running := h.fills.Load(fillKey{project: req.GetProject(), source: req.GetSource()}); running {
		out.DoneBytes, out.TotalBytes = progress.(*volumes.CopyProgress).Bytes()
	}

	return out, nil
}

// lock waits until a copy is neither being filled nor maintained.
func (s *Server) lock(ctx context.Context, project string) error {
	for {
		released := s.tryLock(project)
		if released == nil {
			return nil
		}

		select {
		case <-released:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// tryLock returns nil if it has locked a copy, and otherwise a channel that the next unlock closes.
func (s *Server) tryLock(project string) (released <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if holder := s.busy[project]; holder != nil {
		return holder
	}
	s.busy[project] = make(chan struct{})

	return nil
}

func (s *Server) unlock(project string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	close(s.busy[project])
	delete(s.busy, project)
}
