package handover

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A FallbackError reports a fallback that has ended without restoring the state from before the move. Its
// message names the side that has the projects. After any other error, the fallback is unfinished.
type FallbackError struct {
	*clierr.Failure
	// NeedsMoveOut means that skein has the projects as after a finished move, because Docker's containers
	// no longer fit them.
	NeedsMoveOut bool
}

func (e FallbackError) Unwrap() error { return e.Failure }

// HandBack ends a move into skein by giving the projects back to the containers that ran them, with
// everything that skein has written. It continues from any phase of that move.
func (h *Host) HandBack(ctx context.Context, opt *options.Options, cluster *client.Cluster, group []*dockerproject.Project, reason string) error {
	return (&Move{Host: h, Cluster: NewCluster(opt, cluster), Group: group}).FallBack(ctx, reason)
}

// FallBack implements HandBack. If Docker cannot take the projects with their newest data, skein keeps
// them, because a project that has failed a check may still be of more use than a stopped one.
func (m *Move) FallBack(ctx context.Context, reason string) error {
	if m.phase() == dockerproject.InStarting || m.phase() == dockerproject.FallbackStopping {
		if err := m.checkContainers(ctx); err != nil {
			return err
		}
	}

	if err := m.beginFallback(ctx, reason); err != nil {
		return err
	}
	if m.phase() == dockerproject.FallbackStopping {
		if err := m.returnVolumes(ctx); err != nil {
			return err
		}
	}
	return m.restartDocker(ctx)
}

// CheckAnonymous refuses to end a move in by hand if that would leave an anonymous volume without its container.
// Compose would create an empty one.
func (m *Move) CheckAnonymous(ctx context.Context) error {
	if m.phase() != dockerproject.InStopping && m.phase() != dockerproject.InImporting {
		return nil
	}

	for _, p := range m.Group {
		for _, entry := range p.Containers {
			i := slices.IndexFunc(p.Volumes, func(v dockerproject.Volume) bool { return v.Anonymous && v.Service == entry.Service })
			if i < 0 {
				continue
			}
			_, err := m.find(ctx, entry)
			if dockerengine.IsNotFound(err) {
				return clierr.Failed(`run "`+p.MoveInCommand()+`" first; the move back then creates the container with that volume`,
					"the container %s no longer exists, so Docker would lose its anonymous volume %s; nothing was changed", entry.Name, p.Volumes[i].Target)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkContainers ends the fallback unless Docker's containers can continue with skein's data.
func (m *Move) checkContainers(ctx context.Context) error {
	if !m.Group[0].SkeinRan { // skein may lack some of the data
		return nil
	}
	for _, find := range []func(context.Context) (string, error){m.findMissing, m.findUpdate, m.findReplaced} {
		obstacle, err := find(ctx)
		if err != nil {
			return err
		}
		if obstacle != "" {
			// Only a move out can create containers, and it starts from this phase.
			return m.keepInSkein(ctx, dockerproject.Moved, "to create the containers and move back", obstacle)
		}
	}
	return nil
}

// findUpdate describes a service that has got another image in skein, which may have migrated the data. It
// returns "" if there is none.
func (m *Move) findUpdate(ctx context.Context) (string, error) {
	for _, p := range m.Group {
		service, err := m.Cluster.UpdatedService(ctx, p)
		if err != nil {
			return "", err
		}
		if service != "" {
			return "service " + service + " of " + p.Namespace + " has got another image than its container has", nil
		}
	}
	return "", nil
}

// findReplaced describes a volume that was restored, converted or moved in skein, so that the node cannot give
// its directory back. It returns "" if there is none.
func (m *Move) findReplaced(ctx context.Context) (string, error) {
	for _, p := range m.Group {
		claim, err := m.Cluster.ReplacedClaim(ctx, p)
		if err != nil {
			return "", err
		}
		if claim != "" {
			return "volume " + claim + " of " + p.Namespace + " is no longer the directory that came from Docker", nil
		}
	}
	return "", nil
}

// findMissing describes a container or an anonymous volume that Docker has lost since the move began, as
// after "docker compose down". It returns "" if there is none.
func (m *Move) findMissing(ctx context.Context) (string, error) {
	for _, p := range m.Group {
		mounted := map[string]bool{}
		for _, entry := range p.Containers {
			c, err := m.find(ctx, entry)
			if err != nil && !dockerengine.IsNotFound(err) {
				return "", err
			}
			if err != nil && entry.Running {
				return "the container " + entry.Name + " no longer exists", nil
			}
			for _, mount := range c.Mounts {
				mounted[mount.Name] = true
			}
		}

		for _, v := range p.Volumes {
			if v.Anonymous && v.Imported && !mounted[v.Name] {
				return "no container of " + v.Service + " has its anonymous volume " + v.Target + " any more", nil
			}
		}
	}
	return "", nil
}

func (m *Move) beginFallback(ctx context.Context, reason string) error {
	next := dockerproject.FallbackStopping
	switch m.phase() {
	case dockerproject.FallbackStopping, dockerproject.FallbackStarting:
		return m.Cluster.Record(ctx, m.Group...)
	case dockerproject.InPreparing, dockerproject.InStopping:
		next = dockerproject.FallbackStarting // no Pod has run, and the node must not stop a container that still does
	}

	attempt := m.NewAttempt()
	return m.enter(ctx, next, func(p *dockerproject.Project) {
		p.Attempt = attempt
		p.Reason = reason
	})
}

// returnVolumes stops the Pods, and gives Docker their data and the projects.
func (m *Move) returnVolumes(ctx context.Context) error {
	err := m.stopPods(ctx)
	if err == nil {
		// Releases were accepted until the phase changed.
		if err := m.checkContainers(ctx); err != nil {
			return err
		}
		err = m.exportLayers(ctx)
	}
	if err == nil {
		err = m.writeVolumes(ctx)
	}

	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil && !m.Group[0].SkeinRan:
		return err
	case err != nil:
		return m.keepInSkein(ctx, dockerproject.InStarting, "after fixing the cause", clierr.From(err).Message)
	}
	return m.enter(ctx, dockerproject.FallbackStarting, nil)
}

// keepInSkein ends a fallback before Docker has started, and lets the Pods run again.
func (m *Move) keepInSkein(ctx context.Context, phase dockerproject.Phase, hintLead, obstacle string) error {
	// Staged data would be outdated once a Pod runs, and the journal may need its space.
	var err error
	if m.phase().Allows(dockerproject.Take) {
		err = m.transfer(ctx, dockerproject.Take)
	}
	if err == nil {
		err = m.swap().Undo()
	}
	if err == nil {
		err = m.enter(ctx, phase, nil)
	}
	if err != nil {
		return fmt.Errorf("%s, and skein cannot resume: %s", obstacle, clierr.From(err).Message)
	}

	failure := clierr.Failed(hintLead+`, run "`+m.Group[0].MoveOutCommand()+`"`,
		"Docker cannot take %s back, because %s; skein keeps the services and the newest data, although the move has failed", m.Subject(), obstacle)
	return FallbackError{Failure: failure, NeedsMoveOut: phase == dockerproject.Moved}
}

// restartDocker ends the fallback even if a container fails, because the data is Docker's now.
func (m *Move) restartDocker(ctx context.Context) error {
	m.Printf("starting %s in Docker", m.Subject())
	startErr := m.startContainers(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if errors.Is(startErr, dockerengine.ErrNotRunning) {
		return startErr
	}

	if err := m.release(ctx); err != nil {
		return err
	}
	if err := m.enter(ctx, dockerproject.Returned, nil); err != nil || startErr == nil {
		return err
	}
	failure := clierr.Failed(`run "docker compose up -d" in the project's directory`, "Docker has %s again, but %v", m.Subject(), startErr)
	return FallbackError{Failure: failure}
}
