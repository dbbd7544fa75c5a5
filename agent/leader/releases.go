package leader

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/leader/updates"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RecordRelease takes, renews or ends the reservation of a Compose project.
func (l *Leader) RecordRelease(ctx context.Context, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.releases.Record(ctx, user, req)
}

// UndoRelease previews or starts an undo, without waiting for it.
func (l *Leader) UndoRelease(ctx context.Context, req undocheck.Request) (*skeinv1.UndoPlan, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.releases.Undo(ctx, req)
}

// SubmitRelease previews or stores a release, without waiting for it.
func (l *Leader) SubmitRelease(ctx context.Context, req releases.SubmitRequest) (*skeinv1.SubmitReleaseResponse, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.releases.Submit(ctx, req)
}

// InstallUpdate previews or starts the available update of a project for a user, without waiting for it.
func (l *Leader) InstallUpdate(ctx context.Context, req updates.InstallRequest) (*skeinv1.SubmitReleaseResponse, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.updates.Install(ctx, req)
}

// CancelRelease cancels the steps of a release that have not begun.
func (l *Leader) CancelRelease(ctx context.Context, user, namespace, id string) (summary string, _ error) {
	r := l.active()
	if r == nil {
		return "", consensus.ErrNotLeader
	}
	return r.releases.Cancel(ctx, user, namespace, id)
}

// RecordShownWarnings calls [releases.Controller.RecordShownWarnings].
func (l *Leader) RecordShownWarnings(ctx context.Context, namespace string, digests []uint32) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.releases.RecordShownWarnings(ctx, namespace, digests)
}

// RecordKills calls [releases.Controller.RecordKills].
func (l *Leader) RecordKills(ctx context.Context, namespace string, services []string) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.releases.RecordKills(ctx, namespace, services)
}

// Directories returns the controller for the snapshots of directories. It must not be kept beyond a request.
func (l *Leader) Directories() (*directories.Controller, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.directories, nil
}
