package dirsnapshot

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/agent/volume/dirsnapshot/rewrite"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
)

const (
	// maxAttempts is how often one call to Revert starts over because a program on the host writes.
	maxAttempts = 3
	// maxEnded is the number of ended reverts that the catalog lists, and maxEndedHolds of those with their holds.
	maxEnded      = 1000
	maxEndedHolds = 20
)

// errRepaired means that a new session will store what this one has found damaged.
var errRepaired = errors.New("the store of snapshots was damaged; check the node's disk")

// PrepareRevert holds directories. Once no container uses them, it sets their present state aside.
func (s *Service) PrepareRevert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PrepareDirectoryRevertResponse, error) {
	leave, err := s.enter(ctx, req.GetSet().GetNamespace())
	if err != nil {
		return nil, err
	}
	defer leave()

	c := s.records.read()
	r := c.revert(req.GetRequest())
	hasBegun := c.ended(req.GetRequest()) != nil || r != nil && r.isWriting()
	if !hasBegun {
		limit := int64(maxUsed)
		if c.isPartlyReverted(req.GetSet().GetNamespace()) {
			limit = maxUsedToRecover
		}
		x, pods, err := s.prepare(ctx, req, limit)
		if errors.Is(err, errRepaired) {
			x, pods, err = s.prepare(ctx, req, limit)
		}
		if err != nil && ctx.Err() == nil { // the leader gives up too
			return nil, errors.Join(err, s.abandon(func(r *revert) bool { return r.Request == req.GetRequest() }))
		}
		if x == nil {
			return &skeinv1.PrepareDirectoryRevertResponse{Pods: pods}, err
		}
		s.park(x)
	}
	return &skeinv1.PrepareDirectoryRevertResponse{SetAside: s.records.read().snapshot(req.GetSetAside()).results()}, nil
}

// prepare returns a session that is ready to write, or the Pods that prevent that. limit is job.maxUsed.
func (s *Service) prepare(ctx context.Context, req *skeinv1.DirectoryRevertRequest, limit int64) (_ *session, pods []string, err error) {
	x := s.unpark(req.GetSet().GetNamespace())
	isReady := false
	defer func() {
		if x != nil && !isReady {
			x.close()
		}
	}()

	dirs, r, err := s.begin(req)
	if err != nil {
		return nil, nil, err
	}
	if pods, err := s.users(ctx, r); err != nil || len(pods) > 0 {
		return nil, pods, err
	}

	compare := (*session).compareAgain
	if x == nil || !x.continuesWith(req, dirs) {
		if x != nil {
			x.close()
		}
		x = s.newSession(ctx, req, dirs)
		compare = (*session).compareAll
	}
	x.ctx = ctx
	x.maxUsed = limit

	if err := compare(x); err != nil {
		return nil, nil, err
	}
	if err := x.checkAndSetAside(r.isWriting()); err != nil {
		return nil, nil, err
	}
	isReady = true
	return x, nil, nil
}

// begin finds the directories of a revert, and holds them durably.
func (s *Service) begin(req *skeinv1.DirectoryRevertRequest) ([]*directory, *revert, error) {
	if req.GetRequest() == "" || req.GetSetAside() == req.GetSnapshot() {
		return nil, nil, errors.New("a revert needs a request and a snapshot that is not the one to set aside")
	}
	dirs, err := s.locateForRevert(req)
	if err != nil {
		return nil, nil, err
	}

	var holds []hold
	for _, d := range dirs {
		if o := s.obstacleOf(req, d); o != nil {
			return nil, nil, o
		}
		holds = append(holds, holdOf(d))
	}

	err = s.records.update(func(c *catalog) {
		r := c.revert(req.GetRequest())
		if r == nil {
			r = &revert{Request: req.GetRequest(), Namespace: req.GetSet().GetNamespace(), Since: s.cfg.Now()}
			c.Reverts = append(c.Reverts, r)
		}
		r.Snapshot = req.GetSnapshot()
		r.SetAside = req.GetSetAside()
		r.Holds = holds
	})
	return dirs, s.records.read().revert(req.GetRequest()), err
}

// abandon removes the reverts that match and have not begun to write.
func (s *Service) abandon(match func(*revert) bool) error {
	var released bool
	err := s.records.update(func(c *catalog) {
		before := len(c.Reverts)
		c.Reverts = slices.DeleteFunc(c.Reverts, func(r *revert) bool { return !r.isWriting() && match(r) })
		released = len(c.Reverts) < before
	})
	if err == nil && released {
		s.cfg.Node().RetryMounts()
	}
	return err
}

// Revert makes directories equal to their snapshot, and releases them.
func (s *Service) Revert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) error {
	if err := s.recentFailure(req); err != nil {
		return err
	}
	leave, err := s.enter(ctx, req.GetSet().GetNamespace())
	if err != nil {
		return err
	}
	defer leave()

	err = s.revert(ctx, req)
	if ctx.Err() == nil {
		s.noteOutcome(req, err)
	}
	return err
}

// revert implements Revert. The caller has locked the namespace.
func (s *Service) revert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (err error) {
	if e := s.records.read().ended(req.GetRequest()); e != nil {
		if e.Superseded {
			return errors.New("a later revert has replaced this one")
		}
		return nil
	}

	for range maxAttempts {
		err = s.attempt(ctx, req)
		if !errors.Is(err, rewrite.ErrChanged) && !errors.Is(err, errRepaired) {
			break
		}
	}
	return err
}

func (s *Service) attempt(ctx context.Context, req *skeinv1.DirectoryRevertRequest) error {
	x, pods, err := s.prepare(ctx, req, maxUsedToRecover)
	if err != nil {
		return err
	}
	if x == nil {
		return fmt.Errorf("pod %s still uses the directories", pods[0])
	}
	defer x.close()
	x.capture.Close()

	if err := s.startWriting(req); err != nil {
		return err
	}
	if err := x.write(); err != nil {
		return err
	}
	return s.complete(req.GetRequest())
}

// startWriting records that files may change. The revert supersedes the earlier ones of its directories.
func (s *Service) startWriting(req *skeinv1.DirectoryRevertRequest) error {
	message, err := proto.MarshalOptions{Deterministic: true}.Marshal(req)
	if err != nil {
		return err
	}

	return s.records.update(func(c *catalog) {
		r := c.revert(req.GetRequest())
		r.Message = message
		isCovered := func(old hold) bool {
			return slices.ContainsFunc(r.Holds, func(h hold) bool { return h.Path == old.Path && h.Volume == old.Volume })
		}

		for _, other := range slices.Clone(c.Reverts) {
			if other == r || !slices.ContainsFunc(other.Holds, isCovered) {
				continue
			}

			// It must not write again, but its other directories may be partly reverted.
			c.Ended = append(c.Ended, endedRevert{Request: other.Request, Superseded: true})
			other.Holds = slices.DeleteFunc(other.Holds, isCovered)
			if len(other.Holds) == 0 || !other.isWriting() {
				c.Reverts = slices.DeleteFunc(c.Reverts, func(r *revert) bool { return r == other })
			}
		}
	})
}

func (x *session) write() error {
	for _, p := range x.parts { // first, so that an outer directory gets its times afterwards
		if err := p.createRoot(); err != nil {
			return fmt.Errorf("revert %s: %w", p.Name, err)
		}
	}

	for _, p := range x.parts {
		p.plan.Root = p.root
		err := p.plan.Apply(x.ctx, p.store, x.step)
		if errors.Is(err, packs.ErrDamaged) {
			return p.explain(err)
		}
		if err != nil {
			return fmt.Errorf("revert %s: %w", p.Name, err)
		}
	}
	return nil
}

// createRoot creates a directory that has been deleted, and its missing parents.
func (p *part) createRoot() error {
	if p.root != nil {
		return nil
	}

	p.job.step("create " + p.Name)
	parent := "/"
	for name := range strings.SplitSeq(p.rootPath()[1:], "/") {
		how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
		dir, err := disk.Openat2(unix.AT_FDCWD, parent, how)
		if err != nil {
			return fmt.Errorf("open %s: %w", parent, err)
		}

		parent = filepath.Join(parent, name)
		err = unix.Mkdirat(dir, name, 0o755)
		unix.Close(dir)
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("create %s: %w", parent, err)
		}
	}
	return p.openRoot()
}

// complete releases the directories of a revert that has made them durable.
func (s *Service) complete(request string) error {
	holds := s.records.read().revert(request).Holds
	s.cfg.Node().ForgetHostPaths(func(path string) bool {
		isInside := func(h hold) bool { return h.Path != "" && h.changes(path) && h.contains(path) }
		return slices.ContainsFunc(holds, isInside)
	})

	err := s.records.update(func(c *catalog) {
		c.Reverts = slices.DeleteFunc(c.Reverts, func(r *revert) bool { return r.Request == request })
		c.Ended = append(c.Ended, endedRevert{Request: request, Holds: holds})
		c.Ended = c.Ended[max(0, len(c.Ended)-maxEnded):]
		for i := range len(c.Ended) - maxEndedHolds {
			c.Ended[i].Holds = nil
		}
	})
	if err == nil {
		s.cfg.Node().RetryMounts()
	}
	return err
}
