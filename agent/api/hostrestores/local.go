package hostrestores

import (
	"context"
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/volume/hostrestore"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A call is the restore of this node's paths.
type call struct {
	*Server
	stream  stream
	start   *skeinv1.RestorePathsStart
	session *hostrestore.Session
	staged  []int
	empty   []string // those of the lacking paths that had no files at the start
}

func (s *Server) restore(ctx context.Context, start *skeinv1.RestorePathsStart, client stream) error {
	placements, err := object.PlacementsOn(s.Local(), s.Cfg.Name)
	if err != nil {
		return err
	}

	req := hostrestore.Request{Source: "backup " + backend.Printable(start.GetBackupId()), Untrusted: placement.UntrustedIn(placements)}
	for _, saved := range start.GetPaths() {
		req.Paths = append(req.Paths, pathOf(saved, start.GetDirectories()))
	}
	session, err := s.Restorer.Begin(ctx, req)
	if err != nil {
		return s.failure(ctx, "", err)
	}
	defer session.Close()

	c := &call{Server: s, stream: client, start: start, session: session}
	if err := c.describe(placements); err != nil {
		return err
	}
	return c.serve(ctx)
}

func pathOf(saved *skeinv1.SavedHostPath, directories map[string]string) hostrestore.Path {
	p := hostrestore.Path{Name: saved.GetPath(), File: saved.GetFile(), Exclude: saved.GetExclude(), MountPoint: saved.GetMountPoint(), Inner: saved.GetInner()}
	if l := saved.GetLink(); l != nil {
		p.Link = &hostrestore.Link{Target: l.GetTarget(), Rest: l.GetRest(), UID: l.GetUid(), GID: l.GetGid()}
	}
	for _, name := range saved.GetSkipped() {
		p.Skipped = append(p.Skipped, string(name))
	}
	for _, d := range saved.GetParents() {
		p.Parents = append(p.Parents, hostrestore.Directory{UID: d.GetUid(), GID: d.GetGid(), Mode: d.GetMode(), AccessACL: d.GetAccessAcl(), DefaultACL: d.GetDefaultAcl()})
	}
	p.ReadOnly = true
	name := path.Join(p.Name, saved.GetLink().GetRest())
	for _, use := range saved.GetUses() {
		p.ReadOnly = p.ReadOnly && (use.GetReadOnly() || use.GetSource())
		if dir := directories[use.GetNamespace()]; dir != "" && inplace.Within(name, dir) {
			p.Project = dir
		}
	}
	return p
}

// failure returns the error for a step that would fail again. hint may be empty.
func (s *Server) failure(ctx context.Context, hint string, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "restore host paths on node %s: %v", s.Cfg.Name, err)
}

// describe answers the first request.
func (c *call) describe(placements []*placement.ProjectPlacement) error {
	users, err := c.hostPathUsers()
	if err != nil {
		return err
	}

	res := &skeinv1.RestorePathsResponse{}
	for i, found := range c.session.States {
		state := &skeinv1.HostPathState{
			RealPath: found.Path, MountPoint: found.MountPoint, HasFiles: found.HasFiles, Restored: found.Restored,
			LacksDisk: found.LacksDisk, InSystemTree: found.InSystemTree, Linked: found.Linked, Pods: c.affected(users, i),
		}
		for _, name := range namesOf(c.start.GetPaths()[i]) {
			if err := c.addPlacements(state, name, placements); err != nil {
				return err
			}
		}
		res.States = append(res.States, state)
	}

	c.empty = slices.DeleteFunc(slices.Clone(c.start.GetLacking()), hasData)
	res.Empty = c.empty
	return c.stream.Send(res)
}

// namesOf returns a path, and the names that lead to it through links.
func namesOf(saved *skeinv1.SavedHostPath) []string {
	names := []string{saved.GetPath()}
	for _, use := range saved.GetUses() {
		if use.GetRealPath() == saved.GetPath() {
			names = append(names, use.GetPath())
		}
	}
	return names
}

// addPlacements completes the state of a path with what the node's projects have recorded about it.
func (c *call) addPlacements(state *skeinv1.HostPathState, name string, placements []*placement.ProjectPlacement) error {
	for _, p := range placements {
		if move := p.Status.Move; move.Active() && inplace.Overlaps(move.Volumes, name) {
			return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "try again when it has ended", "%s is running", move.Describe())
		}
		if v, converted := p.Status.VolumeOf(name); converted {
			state.Claim = p.Namespace + "/" + v.Claim
		}
		if p.Spec.Directory != "/" && inplace.Within(state.GetRealPath(), p.Spec.Directory) { // an administrator has chosen it
			state.InSystemTree = false
		}
	}
	return nil
}

// hasData reports whether a path is a file, or a directory with entries.
func hasData(name string) bool {
	dir, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return errors.Is(err, unix.ENOTDIR)
	}
	defer dir.Close()

	_, err = dir.Readdirnames(1)
	return err == nil
}

func (c *call) serve(ctx context.Context) error {
	for {
		req, err := c.stream.Receive()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
		case req.GetTransfer() != nil:
			err = c.transfer(ctx, req.GetTransfer())
		case req.GetHold():
			err = c.hold(ctx)
		case req.GetSwitch() != nil:
			err = c.switchPaths(ctx, req.GetSwitch())
		default:
			err = backend.BadRequest("unexpected message in a restore of host paths")
		}
		if err != nil {
			return err
		}
	}
}

func (c *call) transfer(ctx context.Context, t *skeinv1.PathTransfer) error {
	index := int(t.GetIndex())
	if index < 0 || index >= len(c.session.States) {
		return backend.BadRequest("the restore has no path %d", index)
	}

	archive := &archiveReader{stream: c.stream}
	res, err := c.read(ctx, index, t.GetCompare(), archive)
	if archive.err != nil {
		return archive.err
	}
	if err != nil {
		return c.failure(ctx, "", errors.New(c.start.GetPaths()[index].GetPath()+": "+err.Error()))
	}

	if err := c.stream.Send(res); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, archive) // the rest of a comparison
	return err
}

func (c *call) read(ctx context.Context, index int, compare bool, archive io.Reader) (*skeinv1.RestorePathsResponse, error) {
	if compare {
		equal, err := c.session.Equal(ctx, index, archive)
		return &skeinv1.RestorePathsResponse{Equal: equal}, err
	}

	result, err := c.session.Stage(ctx, index, archive)
	if err != nil {
		return nil, err
	}
	c.staged = append(c.staged, index)
	return &skeinv1.RestorePathsResponse{Staged: &skeinv1.StagedHostPath{Files: result.Files, Bytes: result.Bytes, Notices: result.Notices}}, nil
}

// An archiveReader reads the chunks of one transfer. Only the message that ends it yields io.EOF, because
// the client sends that once it has verified the archive.
type archiveReader struct {
	stream  stream
	pending []byte
	ended   bool
	err     error
}

func (r *archiveReader) Read(b []byte) (int, error) {
	for len(r.pending) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		if r.ended {
			return 0, io.EOF
		}

		req, err := r.stream.Receive()
		if errors.Is(err, io.EOF) {
			err = context.Canceled // the client has given up
		}
		r.err = err
		r.pending = req.GetChunk()
		r.ended = req.GetEnd()
	}

	n := copy(b, r.pending)
	r.pending = r.pending[n:]
	return n, nil
}

// hold lists the Pods after the hold has begun, so any other Pod cannot have mounted the paths.
func (c *call) hold(ctx context.Context) error {
	if err := c.session.Hold(); err != nil {
		return c.failure(ctx, "", err)
	}
	users, err := c.hostPathUsers()
	if err != nil {
		return err
	}
	return c.stream.Send(&skeinv1.RestorePathsResponse{Pods: c.affected(users, c.staged...)})
}

func (c *call) switchPaths(ctx context.Context, req *skeinv1.PathSwitch) error {
	replaced, err := c.session.Switch(req.GetReplace())
	if _, unchanged := errors.AsType[hostrestore.UnchangedError](err); unchanged {
		return c.failure(ctx, "", errors.New(err.Error()+"; the paths are unchanged"))
	}
	if err != nil {
		return c.failure(ctx, "remove the cause; the node keeps trying, and the services of the path wait for it", err)
	}

	for _, name := range c.start.GetLacking() {
		c.Expect(path.Clean(name), slices.Contains(c.empty, name) && c.isAboveStaged(name))
	}
	if err := c.include(); err != nil {
		return c.failure(ctx, "", err)
	}

	res := &skeinv1.RestorePathsResponse{SetAside: map[string]string{}}
	for _, r := range replaced {
		res.SetAside[r.Name] = r.Aside
	}
	return c.stream.Send(res)
}

// isAboveStaged reports whether the restore has created entries in a directory.
func (c *call) isAboveStaged(name string) bool {
	dir, err := filepath.EvalSymlinks(name)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(c.staged, func(i int) bool {
		staged := c.session.States[i].Path
		return staged != dir && inplace.Within(staged, dir)
	})
}

// include keeps the paths of the backup in the backups of this node.
func (c *call) include() error {
	if c.Include == nil {
		return nil
	}

	disks := map[string]string{}
	for i, state := range c.session.States {
		exists := state.HasFiles || slices.Contains(c.staged, i)
		if exists && c.start.GetPaths()[i].GetLink() == nil {
			disks[state.Path] = state.MountPoint
		}
	}
	return c.Include(disks)
}
