package volumes

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// restorePlan lists the claims that a request restores.
type restorePlan struct {
	sources []restoreSource // in the order in which they must be read
	group   []string        // the claims backed up together with the named one
}

// restoreSource is the backup of one claim: either archives or a backup in a bucket.
type restoreSource struct {
	claim string
	size  int64 // space that the claim needs according to the backup
	// staged is FillVolumeStart.staged. It must not be set for an import, which may be the only copy.
	staged bool

	archives func() ([]io.Reader, error)
	target   *skeinv1.BackupTarget
	id       string
}

func (s restoreSource) open() ([]io.Reader, error) {
	if s.archives == nil {
		return nil, nil
	}
	return s.archives()
}

// omitted returns the claims that the plan does not restore although they are in the backup's group
// or in related.
func (p *restorePlan) omitted(related []string) []string {
	names := slices.DeleteFunc(slices.Concat(p.group, related), func(name string) bool {
		return slices.ContainsFunc(p.sources, func(s restoreSource) bool { return s.claim == name })
	})
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *Server) planRestore(ctx context.Context, namespace string, start *skeinv1.RestoreVolumeStart, archives []io.Reader) (*restorePlan, error) {
	switch {
	case start.GetFrom() != "":
		return s.planFromBucket(ctx, namespace, start)
	case len(archives) == 0:
		return nil, backend.BadRequest("a restore requires an archive or a backup ID")
	}
	return planFromFile(start, archives)
}

func planFromFile(start *skeinv1.RestoreVolumeStart, archives []io.Reader) (*restorePlan, error) {
	file, err := grouparchive.NewReader(archives[0])
	if err != nil {
		return nil, backupError(err)
	}
	if len(file.Others) > 0 && len(archives) > 1 {
		return nil, backend.BadRequest("a group backup is always a full backup and cannot be combined with an incremental archive")
	}
	source := func(claim string, m grouparchive.Member) restoreSource {
		size, _ := resource.ParseQuantity(m.Size) // zero if the backup does not record it
		return restoreSource{claim: claim, size: max(0, size.Value()), archives: func() ([]io.Reader, error) {
			first, err := file.Open(m)
			return append([]io.Reader{first}, archives[1:]...), err
		}}
	}
	plan := &restorePlan{}
	named, isMember := file.Find(start.GetClaim())
	if !isMember {
		plan.sources = append(plan.sources, source(start.GetClaim(), named))
		return plan, nil
	}
	for _, m := range file.Members() {
		plan.group = append(plan.group, m.Name())
		if start.GetGroup() || m.Claim == named.Claim {
			plan.sources = append(plan.sources, source(m.Name(), m))
		}
	}
	return plan, nil
}

func (s *Server) planFromBucket(ctx context.Context, namespace string, start *skeinv1.RestoreVolumeStart) (*restorePlan, error) {
	sourceClaim, id, ok := strings.Cut(start.GetFrom(), "/")
	if !ok {
		sourceClaim = start.GetClaim()
		id = start.GetFrom()
	}
	if err := checkVolumeBackupID(namespace, sourceClaim, id); err != nil {
		return nil, err
	}
	target, settings, err := s.target(namespace, sourceClaim)
	if err != nil {
		return nil, err
	}
	stored, err := s.findStored(ctx, target, id)
	if err != nil {
		return nil, err
	}
	// A missing backup is not an error here; the node reports it when it fills the volume.
	plan := &restorePlan{sources: []restoreSource{{claim: start.GetClaim(), size: stored.GetSize(), target: target, id: id}}}
	if sourceClaim == start.GetClaim() {
		plan.group = stored.GetGroup()
	}
	if start.GetGroup() {
		for _, claim := range plan.omitted(nil) {
			src, err := s.memberInBucket(ctx, namespace, claim, id, settings)
			if err != nil {
				return nil, err
			}
			plan.sources = append(plan.sources, src)
		}
	}
	for _, src := range plan.sources {
		src.target.Identity = cmp.Or(start.GetIdentity(), src.target.GetIdentity())
		src.target.Passphrase = cmp.Or(start.GetPassphrase(), src.target.GetPassphrase())
	}
	return plan, nil
}

// memberInBucket finds the backup of another claim in a group. That claim may no longer exist, so
// memberInBucket also searches the bucket of the claim that the request names.
func (s *Server) memberInBucket(ctx context.Context, namespace, claim, id string, named *backup.Plan) (restoreSource, error) {
	store := s.Cfg.Consensus.Store()
	own, problem := object.BackupPlanOf(store, namespace, claim)
	for _, settings := range []*backup.Plan{own, named} {
		if settings == nil {
			continue
		}
		var stored *skeinv1.StoredBackup
		target, err := object.BackupTarget(store, s.Cfg.Sealer, settings, namespace, claim)
		if err == nil {
			stored, err = s.findStored(ctx, target, id)
		}
		if stored != nil {
			return restoreSource{claim: claim, size: stored.GetSize(), target: target, id: id}, nil
		}
		if problem == nil {
			problem = err
		}
	}
	reason := "no backup was found for that claim"
	if problem != nil {
		reason = s.ErrorText(ctx, problem)
	}
	hint := fmt.Sprintf("if its backups are in another bucket, create the claim with the annotation %s; use --only "+
		"to restore just the named claim", backup.AnnotationTo)
	return restoreSource{}, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint,
		"backup %s also includes persistentvolumeclaim %q: %s; nothing was changed", id, claim, reason)
}

// findStored returns the backup with an ID, or nil if the bucket has none.
func (s *Server) findStored(ctx context.Context, target *skeinv1.BackupTarget, id string) (*skeinv1.StoredBackup, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	list, err := s.Cfg.Backups.List(ctx, target)
	if i := slices.IndexFunc(list, func(b *skeinv1.StoredBackup) bool { return b.GetId() == id }); i >= 0 {
		return list[i], nil
	}
	return nil, backupError(err)
}
