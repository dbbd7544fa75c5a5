package directories

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/releaseplan"
)

// maxName limits the length of a host path in a request.
const maxName = 4096

// IsPath reports whether the claim of a request is a host path instead. No claim starts like one.
func IsPath(name string) bool { return name != "" && strings.ContainsRune("./~", rune(name[0])) }

// Enabled reports whether the cluster takes snapshots of directories.
func (s *Server) Enabled() bool {
	return s.Supported() && (s.Cfg.Format == nil || s.Cfg.Format() >= directory.Format)
}

// A Target is the claim or the host path that a request names, and the snapshot if it names one.
type Target struct {
	// Name is an absolute path, or the name of a claim. A path that was converted stands for its claim.
	Name string
	// IsDirectory means that the methods of the Target serve the request. Otherwise it is for a claim that is
	// mirrored, or that has no snapshots.
	IsDirectory bool

	server       *Server
	namespace    string
	snapshotName string
	formerPath   string // that was converted into the claim
	state        *directory.State
	placed       *placement.ProjectPlacement // may be nil
}

// Find resolves the names in a request. snapshot may be empty.
func (s *Server) Find(namespace, name, snapshot string) (t *Target, err error) {
	t = &Target{Name: name, server: s, namespace: backend.NamespaceOrDefault(namespace), snapshotName: snapshot}
	t.state, err = object.DirectoriesOf(s.Cfg.Consensus.Store(), t.namespace)
	if err != nil {
		return nil, err
	}
	t.placed, err = object.PlacementOf(s.Cfg.Consensus.Store(), t.namespace)
	if err != nil {
		return nil, err
	}

	if IsPath(name) {
		if err := t.resolvePath(); err != nil {
			return nil, err
		}
	}
	if directory.IsHostPath(t.Name) {
		t.IsDirectory = true
		return t, t.checkKnownPath()
	}

	t.resolveClaim()
	return t, nil
}

func (t *Target) resolvePath() error {
	switch {
	case len(t.Name) > maxName:
		return backend.BadRequest("the path is longer than %d bytes", maxName)
	case t.placed == nil && !path.IsAbs(t.Name):
		return notFound(`name a claim, or the absolute path on the node; "skein volume ls -n `+t.namespace+`" lists the claims`,
			"namespace %s has no project in place, so it has no path %s", t.namespace, releaseplan.Quote(t.Name))
	case t.placed == nil:
		t.Name = path.Clean(t.Name)
		return nil
	}

	t.Name = t.placed.Spec.Resolve(t.Name)
	if v, converted := t.placed.Status.VolumeOf(t.Name); converted && v.Path == t.Name {
		t.formerPath = t.Name
		t.Name = v.Claim
	}
	return nil
}

// resolveClaim prefers a claim's present volume, and then the snapshots from before its conversion.
func (t *Target) resolveClaim() {
	pv := t.server.VolumeOf(t.namespace, t.Name)
	isManaged := pv != nil && storage.IsManaged(pv)
	if isManaged && storage.OwnershipOf(pv).Mirrored {
		if mirror := t.server.VolumeState(pv).Mirror; mirror != nil && mirror.SnapshotNamed(t.snapshotName) != nil {
			return
		}
	}

	named := t.state.SnapshotNamed(t.snapshotName)
	switch {
	case len(named.Named(t.Name)) > 0:
		t.IsDirectory = true
	case len(named.Named(t.formerPath)) > 0:
		t.IsDirectory = true
		t.Name = t.formerPath
	default:
		t.IsDirectory = isManaged && !storage.OwnershipOf(pv).Mirrored && t.server.Enabled()
	}
}

// checkKnownPath refuses a host path that the namespace neither uses nor has a snapshot of.
func (t *Target) checkKnownPath() error {
	if !t.server.Enabled() {
		return refuse(`"skein status" shows which nodes need an upgrade`, "host paths have snapshots only once all nodes support them")
	}
	usage, err := t.usage()
	if err != nil {
		return err
	}

	hasSnapshot := slices.ContainsFunc(t.state.Ready(), func(s directory.Snapshot) bool { return len(s.Named(t.Name)) > 0 })
	if hasSnapshot || t.mayRead(usage) {
		return nil
	}

	hint := "it writes to no host path"
	if paths := usage.writtenPaths(); len(paths) > 0 {
		hint = "it writes to " + t.listLabels(paths)
	}
	return notFound(hint, "namespace %s does not mount %s", t.namespace, releaseplan.Quote(t.Name))
}

// mayRead reports whether the namespace's users have access to the present files. A project that is down
// keeps its paths.
func (t *Target) mayRead(u *usage) bool {
	if !directory.IsHostPath(t.Name) || u.mounts(t.Name) {
		return true
	}
	return t.placed != nil && t.placed.Spec.Has(t.Name)
}

// authorizeRead keeps the snapshots of a path that the namespace has lost for those who could grant it again.
func (t *Target) authorizeRead(ctx context.Context) error {
	usage, err := t.usage()
	if err != nil {
		return err
	}
	if t.mayRead(usage) || t.server.Allowed(ctx, authz.Action("update", authz.APIGroup, authz.ResourcePodPolicies)) {
		return nil
	}
	return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "ask a cluster administrator to copy the files",
		"namespace %s no longer mounts %s", t.namespace, releaseplan.Quote(t.Name))
}

// snapshot returns the snapshot that the request names.
func (t *Target) snapshot() (*directory.Snapshot, error) {
	snapshot := t.state.SnapshotNamed(t.snapshotName)
	if len(snapshot.Named(t.Name)) == 0 {
		return nil, notFound(t.listHint(), "%s has no snapshot %q", t.label(t.Name), t.snapshotName)
	}
	return snapshot, nil
}

func (t *Target) listHint() string {
	return fmt.Sprintf(`list its snapshots with "%s --list"`, inplace.SnapshotCommand(t.namespace, t.Name))
}

// label returns a directory's name as the user would write it.
func (t *Target) label(name string) string {
	if t.placed != nil && t.placed.Spec.Directory != "/" && inplace.Within(name, t.placed.Spec.Directory) {
		return releaseplan.Quote("." + strings.TrimPrefix(name, t.placed.Spec.Directory))
	}
	return releaseplan.DirectoryName(name)
}

func (t *Target) listLabels(names []string) string {
	var labels []string
	for _, name := range names {
		labels = append(labels, t.label(name))
	}
	return strings.Join(labels, ", ")
}

func refuse(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format, args...)
}

func notFound(hint, format string, args ...any) error {
	return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, hint, format, args...)
}
