package clusterbackups

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/snapshots"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// annotationRestoredFrom marks a claim that a restore has prepared. Its value is the backup ID. The
// claim names a volume that does not exist yet, so the claim's Pods wait and no empty volume is
// provisioned. Once the volume exists, a repeated restore treats the claim as restored.
const annotationRestoredFrom = "backup.skein.dev/restored-from"

// restore runs one phase of a restore. It keeps no state between phases. Each phase compares the
// backup with the cluster, so a restore can be repeated after an interruption.
type restore struct {
	*Server
	req     *skeinv1.RestoreClusterStart
	out     *skeinv1.RestoreClusterResponse
	objects objects
	groups  []*skeinv1.RestoreGroup // groups in scope, limited to claims in the backup

	awaitingData map[state.Key]bool // empty claims that will get the backup's data
	keptData     map[state.Key]bool // claims that keep their current data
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
		Server: h.Server, req: first.GetStart(), out: &skeinv1.RestoreClusterResponse{},
		awaitingData: map[state.Key]bool{}, keptData: map[state.Key]bool{},
	}
	if r.objects, err = readObjects(&backend.Chunks[*skeinv1.RestoreClusterRequest]{Stream: stream, Pending: first.GetChunk()}, h.Store.Definitions().Current()); err != nil {
		return nil, err
	}
	if err := r.run(ctx); err != nil {
		return nil, err
	}
	return r.out, nil
}

func (r *restore) run(ctx context.Context) error {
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
	r.prepareClaims()
	saved, err := snapshots.Restorable(r.objects)
	if err != nil {
		return backend.BadRequest("this cluster cannot restore the objects of the backup: %v", err)
	}
	late := slices.IndexFunc(saved, func(s *manifest.Saved) bool { return s.Kind.Restore == kind.RestoreLast })
	if late < 0 {
		late = len(saved)
	}
	switch phase {
	case skeinv1.RestorePhase_RESTORE_PHASE_PLAN:
		return r.plan(ctx, saved)
	case skeinv1.RestorePhase_RESTORE_PHASE_PREPARE:
		if r.req.GetReplace() {
			if err := r.stopChanged(ctx, saved[late:]); err != nil {
				return err
			}
		}
		if err := r.nameImages(ctx); err != nil {
			return err
		}
		return r.write(ctx, saved[:late])
	case skeinv1.RestorePhase_RESTORE_PHASE_WORKLOADS:
		if err := r.write(ctx, saved[late:]); err != nil {
			return err
		}
		return r.Store.RestoreOwners(ctx, saved)
	}
	return backend.BadRequest("unknown restore phase %d", phase)
}

func (r *restore) warn(format string, args ...any) {
	r.out.Warnings = append(r.out.Warnings, fmt.Sprintf(format, args...))
}

func claimKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

func (r *restore) selectScope() error {
	if ns := r.req.GetNamespace(); ns != "" {
		var names []string
		for _, n := range all[*corev1.Namespace](r.objects) {
			names = append(names, n.Name)
		}
		if r.objects = r.objects.inNamespace(ns); r.objects == nil {
			return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "namespaces in the backup: "+strings.Join(names, ", "),
				"backup %s does not contain namespace %q; nothing was changed", r.req.GetBackupId(), ns)
		}
	}
	known := map[state.Key]bool{}
	for _, claim := range all[*corev1.PersistentVolumeClaim](r.objects) {
		known[object.KeyOf(claim)] = true
	}
	for _, g := range r.req.GetGroups() {
		claims := slices.DeleteFunc(slices.Clone(g.GetClaims()), func(name string) bool { return !known[claimKey(g.GetNamespace(), name)] })
		if len(claims) > 0 {
			r.groups = append(r.groups, &skeinv1.RestoreGroup{Namespace: g.GetNamespace(), Claims: claims})
		}
	}
	return nil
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
	var conflicts []string
	operated := map[types.UID]*skeinv1.RestoreGroup{}
	for _, g := range r.groups {
		var withData []string
		restored, lost := 0, 0
		for _, name := range g.GetClaims() {
			key := claimKey(g.GetNamespace(), name)
			claim, volume, err := r.current(key)
			if err != nil {
				return err
			}
			if r.awaitingData[key] = volume == nil; volume == nil {
				continue
			}
			if r.VolumeState(volume).Unrecoverable() {
				lost++
			}
			if r.req.GetReplace() {
				if err := checkOperated(claim, g, operated); err != nil {
					return err
				}
			}
			withData = append(withData, g.GetNamespace()+"/"+name)
			if claim.Annotations[annotationRestoredFrom] == r.req.GetBackupId() {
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
			return refuse("restore all of them with --replace; the current data is kept for seven days",
				"the claims %s can only be restored together, and %s already has data; nothing was changed", strings.Join(g.GetClaims(), ", "), withData[0])
		default:
			conflicts = append(conflicts, withData...)
		}
	}
	if len(conflicts) > 0 {
		return refuse("restore only what is missing with --skip-existing or -n NAMESPACE, or overwrite with --replace (the current data is kept for seven days)",
			"these claims already have data: %s; nothing was changed", summarize(conflicts, ", "))
	}
	return nil
}

// checkOperated refuses to replace the data of a custom object that has claims in several groups.
// Groups are replaced one at a time, and a restore cannot stop an operator, so the members that
// still run would replicate the current data to the restored ones. seen maps each custom object to
// its first group.
func checkOperated(claim *corev1.PersistentVolumeClaim, g *skeinv1.RestoreGroup, seen map[types.UID]*skeinv1.RestoreGroup) error {
	for _, owner := range claim.OwnerReferences {
		if !object.IsExtension(owner.APIVersion) {
			continue
		}
		if first, ok := seen[owner.UID]; ok && first != g {
			group, _, _ := strings.Cut(owner.APIVersion, "/")
			name := strings.ToLower(owner.Kind) + "." + group + "/" + owner.Name
			return refuse(fmt.Sprintf("delete it with \"skein delete %s%s\", wait until its claims are deleted, and restore again", name, backend.NamespaceFlag(claim.Namespace)),
				"cannot replace the data of %s, because its running members would overwrite the restored ones; nothing was changed", name)
		}
		seen[owner.UID] = g
	}
	return nil
}

// checkReplaceable checks that a group's data can be replaced, before anything is changed.
func (r *restore) checkReplaceable(g *skeinv1.RestoreGroup) error {
	want := store.Restore{Namespace: g.GetNamespace(), Replace: true}
	for _, name := range g.GetClaims() {
		want.Volumes = append(want.Volumes, store.RestoredVolume{Claim: name})
	}
	_, err := r.Store.CheckRestore(want)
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

// prepareClaims detaches the claims of the backup from the volumes that skein had provisioned.
func (r *restore) prepareClaims() {
	static := map[string]bool{}
	for _, v := range all[*corev1.PersistentVolume](r.objects) {
		static[v.Name] = true
	}
	for _, claim := range all[*corev1.PersistentVolumeClaim](r.objects) {
		delete(claim.Annotations, annotationRestoredFrom)
		switch {
		case r.awaitingData[object.KeyOf(claim)]:
			// The old volume name would bind the claim to data that this cluster may have kept.
			claim.Spec.VolumeName = "pvc-" + r.Cfg.UID()
			if claim.Annotations == nil {
				claim.Annotations = map[string]string{}
			}
			claim.Annotations[annotationRestoredFrom] = r.req.GetBackupId()
		case storage.Provisioned(claim.Spec.VolumeName) && !static[claim.Spec.VolumeName]:
			claim.Spec.VolumeName = ""
		}
	}
}

// plan validates all objects, and reports the images to import and the nodes for the data.
func (r *restore) plan(ctx context.Context, saved []*manifest.Saved) error {
	if err := r.write(ctx, saved); err != nil {
		return err
	}
	for _, img := range all[*object.Image](r.objects) {
		if img.Spec.Registry {
			continue
		}
		existing, err := r.imageDigest(img.Spec.Reference)
		switch {
		case err != nil:
			return err
		case existing == "" || existing == img.Spec.Digest || r.req.GetReplace():
			r.out.Images = append(r.out.Images, img.Spec.Reference)
		default:
			r.warn("image %s differs from the one in the backup and is kept; pass --replace to overwrite it", img.Spec.Reference)
		}
	}
	return r.place(saved)
}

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
		if err == nil && (existing == "" || r.req.GetReplace() && img.Spec.Registry) { // importing a pushed image has already named it
			err = r.images.Name(ctx, img.Spec)
		}
		if err != nil {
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
	var prerequisites []manifest.Manifest
	var kept []string
	for _, s := range saved {
		action, err := r.action(s)
		if err != nil {
			return err
		}
		r.out.Applied = append(r.out.Applied, &skeinv1.Applied{Object: backend.RefOf(s.Key()), Action: action, Awaitable: becomesReady(s)})
		switch action {
		case manifest.Unchanged:
			continue
		case actionKept:
			kept = append(kept, describe(s.Object))
			continue
		case manifest.Created:
			r.warnCreated(s)
		}
		if changes = append(changes, s); store.IsPrerequisite(s) {
			prerequisites = append(prerequisites, s.Manifest)
		}
	}
	if len(kept) > 0 {
		r.warn("these objects differ from the backup and are kept (pass --replace to overwrite them): %s", summarize(kept, ", "))
	}
	dryRun := r.req.GetPhase() == skeinv1.RestorePhase_RESTORE_PHASE_PLAN
	for len(changes) > 0 {
		n := snapshots.NextBatch(changes)
		results, err := r.Store.Restore(ctx, r.Writer(ctx), changes[:n], prerequisites, dryRun)
		if err != nil {
			return err
		}
		for _, result := range results {
			r.out.Warnings = append(r.out.Warnings, result.Warnings...)
		}
		changes = changes[n:]
	}
	return nil
}

func hasEnded(s *manifest.Saved) bool { return s.Kind.Ended != nil && s.Kind.Ended(s.Original()) }

// becomesReady reports whether an object is a workload that runs until it is stopped.
func becomesReady(s *manifest.Saved) bool { return s.Kind.Pods.Serve == object.Yes && !hasEnded(s) }

func (r *restore) warnCreated(s *manifest.Saved) {
	switch {
	case s.Start != nil:
		r.warn("%s is restored to revision %d, because the rollout of revision %d was not complete at the time of the backup", describe(s.Object), s.Start.Revision.Spec.Number, s.Start.Requested)
	case s.Kind.Ended != nil && s.Kind.Pods.Serve != object.Yes && !hasEnded(s):
		r.warn("%s had not finished at the time of the backup and will run again", describe(s.Object))
	}
}
