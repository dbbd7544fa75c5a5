package handover

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A Move gives a group of projects to Docker. Their journals suffice to continue it, and have one phase.
type Move struct {
	*Host
	Cluster Cluster
	Group   []*dockerproject.Project

	// written has the fingerprint of each path from before Docker started. It is not in the journals, because a
	// power cut can keep a file's new data and lose its new times.
	written map[string]string
}

// NewAttempt returns a value for Spec.Attempt. Users see it in the names of kept directories.
func (h *Host) NewAttempt() string { return h.Session.Now().UTC().Format("20060102-150405") }

func (m *Move) phase() dockerproject.Phase { return m.Group[0].Phase }

// Subject names the projects in a message.
func (m *Move) Subject() string {
	var names []string
	for _, p := range m.Group {
		names = append(names, p.Namespace)
	}
	return strings.Join(names, ", ")
}

// enter records a phase, after edit has changed each journal. edit may be nil.
func (m *Move) enter(ctx context.Context, phase dockerproject.Phase, edit func(*dockerproject.Project)) error {
	for _, p := range m.Group {
		p.Phase = phase
		if edit != nil {
			edit(p)
		}
	}
	return m.Cluster.Record(ctx, m.Group...)
}

func (m *Move) containers() (all []dockerproject.Container) {
	for _, p := range m.Group {
		all = append(all, p.Containers...)
	}
	return all
}

func (m *Move) stopPods(ctx context.Context) error {
	m.Printf("stopping %s in skein", m.Subject())
	killed := make([][]string, len(m.Group))
	var stopping errgroup.Group
	for i, p := range m.Group {
		stopping.Go(func() (err error) {
			killed[i], err = m.Cluster.StopPods(ctx, p.Namespace)
			return err
		})
	}
	err := stopping.Wait()

	for _, pod := range slices.Concat(killed...) {
		m.warnKilled("a container of " + pod)
	}
	return err
}

// swap returns the replacement of the paths whose newest data is in a claim, or was when Docker started. It
// omits the volumes that the node transfers. Each Target.Claim is NAMESPACE/NAME.
func (m *Move) swap() *volumeswap.Swap {
	s := &volumeswap.Swap{ID: m.Group[0].Attempt}
	for _, p := range m.Group {
		s.Preserve = slices.Concat(s.Preserve, p.Files, p.EnvFiles, []string{filepath.Join(p.Directory, ".env")})
		for _, v := range p.Volumes {
			if v.IsLocal() {
				continue
			}
			hasNewerData := p.SkeinRan && v.Imported
			if hasNewerData || !p.Phase.Inward() {
				s.Targets = append(s.Targets, volumeswap.Target{Claim: p.Namespace + "/" + v.Claim, Path: v.Path, File: v.File})
			}
		}
	}
	return s
}

// writeVolumes gives Docker the data of all claims. After a failure, the caller must take them back.
func (m *Move) writeVolumes(ctx context.Context) error {
	swap := m.swap()
	err := swap.Stage(func(key, dir string) error {
		m.Printf("writing volume %s for Docker", key)
		report, erase := m.progress("writing")
		defer erase()

		namespace, claim, _ := strings.Cut(key, "/")
		err := m.Cluster.ReadVolume(ctx, namespace, claim, dir, report)
		switch {
		case err == nil, ctx.Err() != nil:
			return err
		case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
			return fmt.Errorf("the disk of %s has no room for volume %s", filepath.Dir(filepath.Dir(dir)), key)
		}
		return fmt.Errorf("write volume %s: %s", key, clierr.From(err).Message)
	})
	if err != nil {
		return err
	}

	kept, err := swap.Commit()
	for _, k := range kept {
		m.Printf("the previous data of %s is kept in %s", k.Path, k.At)
	}
	if err != nil {
		return err
	}
	return m.transfer(ctx, dockerproject.Give)
}

// release deletes what skein has left of the projects, once Docker has their data.
func (m *Move) release(ctx context.Context) error {
	if err := errors.Join(m.swap().Finish(), m.deleteProjects(ctx)); err != nil {
		return err
	}
	return m.transfer(ctx, dockerproject.Release)
}

func (m *Move) deleteProjects(ctx context.Context) error {
	var deleting errgroup.Group
	for _, p := range m.Group {
		deleting.Go(func() error { return m.Cluster.Delete(ctx, p.Namespace) })
	}
	return deleting.Wait()
}
