package clusterbackups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// restore runs one phase of a restore. It keeps no state between phases. Each phase compares the
// backup with the cluster, so a restore can be repeated after an interruption.
type restore struct {
	*Server
	req     *skeinv1.RestoreClusterStart
	out     *skeinv1.RestoreClusterResponse
	objects objects
	groups  []*skeinv1.RestoreGroup // groups in scope, limited to claims in the backup
	missing []state.Key             // claims in scope whose data the backup lacks
	dryRun  bool

	ownBackup bool // this cluster created the backup

	awaitingData map[state.Key]bool // empty claims that will get the backup's data
	keptData     map[state.Key]bool // claims that keep their current data
	unavailable  map[state.Key]bool // missing claims whose current data is lost, or on a lost node
	held         map[state.Key]bool // claims that no Pod may use until all data is replaced
	created      map[state.Key]bool // objects that this call has created
	updated      map[string]bool    // UIDs of the objects that this call has changed and that cannot be scaled
}

// RestoreCluster implements ClusterBackupService.
func (h *handler) RestoreCluster(ctx context.Context, stream skeinv1connect.ClusterBackupServiceRestoreClusterServerStream) (*skeinv1.RestoreClusterResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	first, err := stream.Receive()
	if err != nil || first.GetStart().GetBackupId() == "" {
		return nil, backend.BadRequest("the first message must name the backup")
	}
	r := &restore{
		Server: h.Server, req: first.GetStart(), out: &skeinv1.RestoreClusterResponse{ReadsOrigin: true, Hosts: &skeinv1.HostRestorePlan{}},
		dryRun:       first.GetStart().GetPhase() == skeinv1.RestorePhase_RESTORE_PHASE_PLAN,
		awaitingData: map[state.Key]bool{}, keptData: map[state.Key]bool{}, held: map[state.Key]bool{},
		created: map[state.Key]bool{}, updated: map[string]bool{}, unavailable: map[state.Key]bool{},
	}
	if r.objects, err = readObjects(&backend.Chunks[*skeinv1.RestoreClusterRequest]{Stream: stream, Pending: first.GetChunk()}, h.Store.Definitions().Current()); err != nil {
		return nil, err
	}
	if err := r.run(ctx); err != nil {
		return nil, err
	}
	return r.out, nil
}

func (r *restore) run(ctx context.Context) (err error) {
	ctx, end, err := r.BeginDataWork(ctx, backend.DataWork{Name: "a restore", Namespace: r.scope(), IfStuck: true})
	if err != nil {
		return err
	}
	defer func() { err = end(err) }()

	r.ownBackup = r.isOwnBackup()
	if err := r.selectScope(); err != nil {
		return err
	}
	phase := r.req.GetPhase()
	check := r.classifyGroups
	if phase == skeinv1.RestorePhase_RESTORE_PHASE_WORKLOADS {
		check = r.requireData
	}
	if err := check(); err != nil {
		return err
	}
	r.images.PauseExpiry(r.name())
	r.prepareClaims()
	saved, err := r.objects.restorable()
	if err != nil {
		return backend.BadRequest("this cluster cannot restore the objects of the backup: %v", err)
	}
	if err := r.pauseAndReport(ctx); err != nil {
		return err
	}
	late := slices.IndexFunc(saved, func(s *manifest.Saved) bool { return s.Kind.Restore == kind.RestoreLast })
	if late < 0 {
		late = len(saved)
	}
	steps := stepsOf(saved[late:])
	r.out.Steps = int32(len(steps))
	switch phase {
	case skeinv1.RestorePhase_RESTORE_PHASE_PLAN:
		return r.plan(ctx, saved)
	case skeinv1.RestorePhase_RESTORE_PHASE_PREPARE:
		if r.req.GetReplace() || len(r.req.GetHosts().GetStop()) > 0 {
			if err := r.stop(ctx, saved[late:]); err != nil {
				return err
			}
		}
		if err := r.nameImages(ctx); err != nil {
			return err
		}
		if err := r.writeFirst(ctx, saved[:late]); err != nil {
			return err
		}
		return r.restoreGuards(ctx)
	case skeinv1.RestorePhase_RESTORE_PHASE_WORKLOADS:
		return r.start(ctx, steps, saved)
	}
	return backend.BadRequest("unknown restore phase %d", phase)
}

func (r *restore) warn(format string, args ...any) {
	r.out.Warnings = append(r.out.Warnings, fmt.Sprintf(format, args...))
}

func claimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

// scope returns the namespace that the restore writes to, or "" for all.
func (r *restore) scope() string { return cmp.Or(r.req.GetInto(), r.req.GetNamespace()) }

// name identifies the restore across its phases.
func (r *restore) name() string { return r.req.GetBackupId() + "/" + r.scope() }

// listOf returns the cluster's objects of a kind, in one namespace or in all.
func listOf[T any](s *Server, kind, namespace string) (out []*T, _ error) {
	for _, row := range s.Cfg.Consensus.Store().List(kind, namespace, "") {
		obj, err := object.Decode[T](row)
		if err != nil {
			return nil, err
		}
		out = append(out, obj)
	}
	return out, nil
}

func (r *restore) selectScope() error {
	if err := r.checkCopy(); err != nil {
		return err
	}
	r.objects.clearStops()
	if ns := r.req.GetNamespace(); ns != "" {
		var names []string
		for _, n := range all[*corev1.Namespace](r.objects) {
			names = append(names, n.Name)
		}

		r.objects = r.objects.inNamespace(ns)
		if r.objects == nil {
			hint := "if it was deleted before this backup, choose an earlier one with --from ID; namespaces in the backup: " + strings.Join(names, ", ")
			return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, hint,
				"backup %s does not contain namespace %q; nothing was changed", r.req.GetBackupId(), ns)
		}
	}
	if r.isCopy() {
		if err := r.selectCopy(); err != nil {
			return err
		}
	}
	if err := r.omitDockersProjects(); err != nil {
		return err
	}
	if err := r.replaceNodes(); err != nil {
		return err
	}
	if err := r.warnAboutMovedPaths(); err != nil {
		return err
	}
	r.describeProjects()

	known := map[state.Key]bool{}
	for _, claim := range all[*corev1.PersistentVolumeClaim](r.objects) {
		known[object.KeyOf(claim)] = true
	}
	r.groups = r.inScope(r.req.GetGroups(), known)
	for _, g := range r.inScope(r.req.GetMissing(), known) {
		for _, name := range g.GetClaims() {
			r.missing = append(r.missing, claimKey(g.GetNamespace(), name))
		}
	}
	return nil
}

// inScope limits groups of the backup to the known claims, and moves those of a copy to its namespace.
func (r *restore) inScope(groups []*skeinv1.RestoreGroup, known map[state.Key]bool) (out []*skeinv1.RestoreGroup) {
	for _, g := range groups {
		if ns := r.req.GetNamespace(); ns != "" && ns != g.GetNamespace() {
			continue
		}
		namespace := cmp.Or(r.scope(), g.GetNamespace())
		claims := slices.DeleteFunc(slices.Clone(g.GetClaims()), func(name string) bool { return !known[claimKey(namespace, name)] })
		if len(claims) > 0 {
			out = append(out, &skeinv1.RestoreGroup{Namespace: namespace, Claims: claims})
		}
	}
	return out
}

// current returns a claim of this cluster and its volume. The volume is nil if the claim has no
// data.
func (s *Server) current(key state.Key) (claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume, err error) {
	row, ok := s.Cfg.Consensus.Store().Get(key)
	if !ok {
		return nil, nil, nil
	}
	if claim, err = object.Decode[corev1.PersistentVolumeClaim](row); err != nil {
		return nil, nil, err
	}
	if row, ok = s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}); ok {
		volume, err = object.Decode[corev1.PersistentVolume](row)
	}
	return claim, volume, err
}

// classifyGroups decides which archives to restore. It fails if restoring would overwrite existing
// data and the request specifies neither Replace nor SkipExisting.
func (r *restore) classifyGroups() error {
	if err := r.classifyMissing(); err != nil {
		return err
	}

	var conflicts []string
	for _, g := range r.groups {
		var withData []string
		restored := 0
		lost := 0
		for _, name := range g.GetClaims() {
			key := claimKey(g.GetNamespace(), name)
			claim, volume, err := r.current(key)
			if err != nil {
				return err
			}
			if id := holder(claim); id != "" && !r.req.GetReplace() {
				return refuse("run that restore again with --replace",
					"the restore of backup %.40s has not finished replacing the data of %s; nothing was changed", id, describe(claim))
			}

			r.awaitingData[key] = volume == nil
			if volume == nil {
				continue
			}
			if r.VolumeState(volume).Unrecoverable() {
				lost++
			}
			withData = append(withData, g.GetNamespace()+"/"+name)
			if claim.Annotations[backup.AnnotationRestoredFrom] == r.req.GetBackupId() {
				restored++
			}
		}
		switch {
		case len(withData) == lost:
			r.out.Groups = append(r.out.Groups, g)
		case r.req.GetReplace():
			if err := r.checkReplaceable(g); err != nil {
				return err
			}
			r.out.Groups = append(r.out.Groups, g)
		case restored == len(g.GetClaims()) || r.req.GetSkipExisting() && len(withData) == len(g.GetClaims()):
			r.out.Kept = append(r.out.Kept, g)
			for _, name := range g.GetClaims() {
				r.keptData[claimKey(g.GetNamespace(), name)] = true
			}
		case r.req.GetSkipExisting():
			return refuse("restore all of them with --replace; the current data is kept for up to seven days",
				"the claims %s can only be restored together, and %s already has data; nothing was changed", strings.Join(g.GetClaims(), ", "), withData[0])
		default:
			conflicts = append(conflicts, withData...)
		}
	}
	if len(conflicts) > 0 {
		return refuse("restore only what is missing with --skip-existing or -n NAMESPACE, or overwrite with --replace (the current data is kept for up to seven days)",
			"these claims already have data: %s; nothing was changed", summarize(conflicts, ", "))
	}
	if !r.req.GetReplace() {
		return nil
	}
	if err := r.noteSetAside(); err != nil {
		return err
	}
	return r.chooseHeld()
}

// checkReplaceable checks that a group's data can be replaced, before anything is changed.
func (r *restore) checkReplaceable(g *skeinv1.RestoreGroup) error {
	want := volumeops.Restore{Namespace: g.GetNamespace(), Replace: true}
	for _, name := range g.GetClaims() {
		want.Volumes = append(want.Volumes, volumeops.RestoredVolume{Claim: name})
	}
	_, err := r.Store.Volumes().CheckRestore(want)
	return err
}

// requireData returns an error unless all data is restored, so that no workload is created without
// its data.
func (r *restore) requireData() error {
	for _, g := range r.groups {
		for _, name := range g.GetClaims() {
			_, volume, err := r.current(claimKey(g.GetNamespace(), name))
			if err != nil {
				return err
			}
			if volume == nil {
				return refuse("run the restore again", "persistentvolumeclaim %s/%s has no data; no workload was created", g.GetNamespace(), name)
			}
		}
	}
	return nil
}

// prepareClaims detaches the claims of the backup from the volumes that skein had provisioned. It
// also marks the held claims, so that writing them does not release them.
func (r *restore) prepareClaims() {
	static := map[string]bool{}
	for _, v := range all[*corev1.PersistentVolume](r.objects) {
		static[v.Name] = true
	}
	for _, claim := range all[*corev1.PersistentVolumeClaim](r.objects) {
		delete(claim.Annotations, backup.AnnotationRestoredFrom)
		if r.held[object.KeyOf(claim)] && !r.dryRun {
			r.hold(claim)
		}
		switch {
		case r.awaitingData[object.KeyOf(claim)]:
			// The old volume name would bind the claim to data that this cluster may have kept.
			claim.Spec.VolumeName = "pvc-" + r.Cfg.UID()
			annotate(claim, backup.AnnotationRestoredFrom, r.req.GetBackupId())
		case storage.Provisioned(claim.Spec.VolumeName) && !static[claim.Spec.VolumeName]:
			claim.Spec.VolumeName = ""
		}
	}
}

// plan validates all objects, and reports the images to import and the nodes for the data.
func (r *restore) plan(ctx context.Context, saved []*manifest.Saved) error {
	if err := r.isolateCopy(ctx); err != nil {
		return err
	}
	if err := r.write(ctx, saved); err != nil {
		return err
	}
	r.out.CanStage = true
	r.out.ChangesClasses = slices.ContainsFunc(r.out.GetApplied(), changesClass)

	if err := r.listUsers(); err != nil {
		return err
	}
	if err := r.restoreSettings(ctx); err != nil {
		return err
	}
	if err := r.restoreGuards(ctx); err != nil {
		return err
	}

	held := sync.OnceValue(func() map[string]bool { return r.images.HeldDigests(ctx) })
	for _, img := range all[*object.Image](r.objects) {
		if img.Spec.Registry {
			continue
		}
		existing, err := r.imageDigest(img.Spec.Reference)
		switch {
		case err != nil:
			return err
		case r.lacksImage(img):
			r.out.MissingImages = append(r.out.MissingImages, img.Spec.Reference)
		case r.keepsImage(img) && held()[existing]:
		case existing == "" || existing == img.Spec.Digest || r.replacesImages():
			r.out.Images = append(r.out.Images, img.Spec.Reference)
		case r.isCopy():
			r.warn("image %s has been pushed again since the backup, and the copy runs the current one", img.Spec.Reference)
		default:
			r.warn("image %s differs from the one in the backup and is kept; pass --replace to overwrite it", img.Spec.Reference)
		}
	}
	r.checkPulledImages(ctx, saved)
	r.listWaiting(saved)
	return r.place(saved)
}

func changesClass(a *skeinv1.Applied) bool {
	isClass := a.GetObject().GetKind() == backend.RefOf(state.Key{Kind: object.KindStorageClass}).GetKind()
	return isClass && a.GetAction() != manifest.Unchanged && a.GetAction() != actionKept
}

// keepsImage reports whether an import would change nothing, provided that a node has the image's digest.
// For a multi-platform image, that node may have only its own platform.
func (r *restore) keepsImage(saved *object.Image) bool {
	current := object.ImageOf(r.Cfg.Consensus.Store(), saved.Spec.Reference)
	if current == nil || current.Spec.Registry || r.replacesImages() {
		return false
	}
	return current.Spec.Digest == saved.Spec.Digest && len(saved.Spec.Manifests) == 0
}

// replacesImages is false for a copy, because it shares its images with the original.
func (r *restore) replacesImages() bool { return r.req.GetReplace() && !r.isCopy() }

func (r *restore) imageDigest(reference string) (string, error) {
	row, ok := r.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindImage, Name: object.ImageName(reference)})
	if !ok {
		return "", nil
	}
	img, err := object.Decode[object.Image](row)
	if err != nil {
		return "", err
	}
	return img.Spec.Digest, nil
}

// nameImages restores the digests that image references resolved to at the time of the backup.
// Restored data is then opened by the application version that wrote it, even if a registry tag has
// since moved.
func (r *restore) nameImages(ctx context.Context) error {
	for _, img := range all[*object.Image](r.objects) {
		existing, err := r.imageDigest(img.Spec.Reference)
		if err == nil && (existing == "" || r.replacesImages() && !r.lacksImage(img)) {
			err = r.images.Name(ctx, img.Spec)
		}
		if err == nil && r.isCopy() {
			err = r.shareImage(ctx, img.Spec.Reference)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// restoreExpiry restores the push times and expiry rules of the images. The workloads must exist,
// because they keep their images from expiring.
func (r *restore) restoreExpiry(ctx context.Context) error {
	saved := all[*object.Image](r.objects)
	for _, img := range saved {
		img.Spec.Reference = archiveName(img.Spec.Reference)
	}
	if err := r.images.RestorePushTimes(ctx, saved); err != nil {
		return err
	}
	if err := r.keepDigests(ctx, saved); err != nil {
		return err
	}
	if !r.isCopy() {
		if err := r.images.RestoreExpiryRules(ctx, saved); err != nil {
			return err
		}
	}
	r.images.ResumeExpiry(r.name())
	return nil
}

// keepDigests keeps the next apply of each restored project from installing a push that was undone. A
// project that the restore has left as it was still has the releases that decide this.
func (r *restore) keepDigests(ctx context.Context, saved []*object.Image) error {
	for _, project := range r.out.GetHosts().GetProjects() {
		h, err := object.ReadHistory(r.Cfg.Consensus.Store(), object.ProjectHistoryKey(project))
		if err != nil {
			return err
		}
		wasApplied := h.Newest(func(earlier *release.Release) bool { return earlier.Origin != release.Found }) != nil
		if wasApplied && !r.req.GetReplace() {
			continue
		}

		if err := r.images.KeepRestoredDigests(ctx, project, saved); err != nil {
			return err
		}
	}
	return nil
}

// Actions reported in the response, in addition to those defined by package manifest.
const actionKept = "kept" // the object exists and differs from the backup

// action returns what the restore does with an object.
func (r *restore) action(s *manifest.Saved) (string, error) {
	row, exists := r.Cfg.Consensus.Store().Get(s.Key())
	switch {
	case !exists:
		return manifest.Created, nil
	case r.keptData[s.Key()]:
		return manifest.Unchanged, nil
	case s.Kind.Name == object.KindCustomResourceDefinition && r.req.GetNamespace() != "":
		return manifest.Unchanged, nil // an older schema would drop fields in other namespaces
	}
	unsealed, err := r.Store.Unsealed(row)
	if err != nil {
		return "", err
	}
	old, err := object.DecodeAny(unsealed)
	if err != nil {
		return "", err
	}
	// Every cluster starts with a default namespace. As long as that namespace is unmodified, it is
	// overwritten so that it gets the policies in the backup. The same holds for the GatewayClass.
	pristine := s.Kind.Name == object.KindNamespace && len(old.GetManagedFields())+len(old.GetAnnotations()) == 0 ||
		s.IsExtension() && object.IsBuiltin(row)
	_, action, err := s.Update(unsealed)
	switch {
	case err == nil && action == manifest.Unchanged, r.req.GetReplace(), pristine, r.awaitingData[s.Key()]:
		return action, err
	default: // an invalid update also counts as a difference
		return actionKept, nil
	}
}

// write creates and updates objects. In the planning phase it only validates them.
func (r *restore) write(ctx context.Context, saved []*manifest.Saved) error {
	var changes []*manifest.Saved
	var kept []string
	for _, s := range saved {
		action, err := r.action(s)
		if err != nil {
			return err
		}
		r.out.Applied = append(r.out.Applied, &skeinv1.Applied{Object: backend.RefOf(s.Key()), Action: action, Awaitable: becomesReady(s)})

		if action == manifest.Unchanged || action == actionKept {
			warnings, err := r.Store.Previews().RestoreKept(ctx, r.Writer(ctx), s, r.dryRun)
			if err != nil {
				return err
			}
			r.out.Warnings = append(r.out.Warnings, warnings...)
		}

		switch action {
		case manifest.Unchanged:
			continue
		case actionKept:
			kept = append(kept, describe(s.Object))
			continue
		case manifest.Created:
			r.warnCreated(s)
			r.created[s.Key()] = true
		default:
			if row, ok := r.Cfg.Consensus.Store().Get(s.Key()); ok && s.Kind.Scale == nil {
				r.updated[row.UID] = true
			}
		}
		changes = append(changes, s)

		if r.dryRun {
			if err := r.warnOpenedPorts(s.Object); err != nil {
				return err
			}
		}
	}
	if len(kept) > 0 {
		r.warn("these objects differ from the backup and are kept (pass --replace to overwrite them): %s", summarize(kept, ", "))
	}
	results, err := r.commit(ctx, changes)
	for _, result := range results {
		r.out.Warnings = append(r.out.Warnings, result.Warnings...)
	}
	return err
}

func hasEnded(s *manifest.Saved) bool { return s.Kind.Ended != nil && s.Kind.Ended(s.Original()) }

// becomesReady reports whether an object is a workload that runs until it is stopped.
func becomesReady(s *manifest.Saved) bool { return s.Kind.Pods.Serve == object.Yes && !hasEnded(s) }

func (r *restore) warnCreated(s *manifest.Saved) {
	switch {
	case s.Start != nil:
		r.warn("%s is restored to revision %d, because the rollout of revision %d was not complete at the time of the backup", describe(s.Object), s.Start.Revision.Spec.Number, s.Start.Requested)
	case s.Kind.Ended != nil && s.Kind.Pods.Serve != object.Yes && !hasEnded(s) && !isSuspended(s):
		r.warn("%s had not finished at the time of the backup and will run again", describe(s.Object))
	}
}
