package compose

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A dockerLink is the state that decides what "down" keeps of a project that came from Docker, or is in place.
type dockerLink struct {
	record    *dockerproject.Project // may be nil
	placement *inplace.Placement     // nil unless the project is in place
	// abandoned means that a move cannot finish, because its node was removed.
	abandoned bool
}

// readDockerLink fails during a move, which needs the project's workloads and volumes to finish or to fall back.
func readDockerLink(ctx context.Context, cluster *client.Cluster) (dockerLink, error) {
	record, err := dockerjournal.Get(ctx, cluster, cluster.Namespace)
	if err != nil && !isDenied(err) {
		return dockerLink{}, err
	}
	link := dockerLink{record: record}

	if record != nil && record.Phase.Moving() && record.Phase != dockerproject.OutPreparing {
		link.abandoned = resource.IsMissing(ctx, cluster, &skeinv1.ObjectRef{Kind: "node", Name: record.Node})
		if !link.abandoned {
			return dockerLink{}, clierr.Failed(`if it was interrupted, continue it with "`+record.ContinueCommand()+`" on `+record.Node,
				"%s has not finished; nothing was changed", record.Move())
		}
	}

	link.placement, err = live.PlacementOf(ctx, cluster, cluster.Namespace)
	return link, err
}

func isDenied(err error) bool {
	return connect.CodeOf(err) == connect.CodePermissionDenied || clierr.From(err).Code == clierr.ExitForbidden
}

// converted returns the path of a project in place whose current data is in a claim.
func (l dockerLink) converted(claim string) (path string, ok bool) {
	if l.placement == nil {
		return "", false
	}
	v, ok := l.placement.Status.VolumeIn(claim)
	return v.Path, ok
}

// returned reports whether Docker has the project's newest data.
func (l dockerLink) returned() bool {
	return l.record != nil && l.record.Phase == dockerproject.Returned
}

// guards reports whether the node keeps Docker from running the project afterwards. With --volumes, skein has no
// data left to protect, unless the next apply would mount Docker's directories again.
func (l dockerLink) guards(deletesVolumes bool) bool {
	if l.record == nil || l.returned() || l.abandoned {
		return false
	}
	return l.placement != nil || !deletesVolumes
}

// finish deletes a record that is no longer needed. The volumes must have been deleted first, because only the
// record shows that they are stale.
func (l dockerLink) finish(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, deletesVolumes bool) error {
	if l.guards(deletesVolumes) {
		printHint(s, `the project still belongs to skein; to run it in Docker, run "`+l.record.MoveOutCommand()+`" on `+l.record.Node)
		return nil
	}
	isObsolete := l.abandoned || deletesVolumes
	if l.record == nil || !isObsolete {
		return nil
	}

	err := dockerjournal.Forget(ctx, cluster, cluster.Namespace)
	if err != nil && isDenied(err) {
		return nil // the record stays for an administrator
	}
	if err == nil && l.abandoned {
		s.Warn([]string{l.record.Move() + " has ended, because node " + l.record.Node + " was removed; Docker on that server may have newer data"})
	}
	return err
}
