package clusterbackups

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// noteSetAside records the volumes that hold the data which the restore replaces. After an
// interruption, a claim may already have a restored volume instead.
func (r *restore) noteSetAside() error {
	r.out.SetAside = map[string]string{}
	for _, key := range r.replacedClaims() {
		claim, volume, err := r.current(key)
		if err != nil {
			return err
		}
		if volume != nil {
			r.out.SetAside[key.Namespace+"/"+key.Name] = r.volumeBeforeRestore(claim)
		}
	}
	return nil
}

func (r *restore) volumeBeforeRestore(claim *corev1.PersistentVolumeClaim) string {
	earlier := claim.Annotations[backup.AnnotationSetAside]
	_, exists := r.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: earlier})
	if exists && holder(claim) != "" {
		return earlier
	}
	return claim.Spec.VolumeName
}

// hold marks a claim as held by this restore.
func (r *restore) hold(claim object.Object) {
	annotate(claim, backup.AnnotationRestoring, r.req.GetBackupId())
	annotate(claim, backup.AnnotationSetAside, r.out.GetSetAside()[claim.GetNamespace()+"/"+claim.GetName()])
}

// unhold undoes hold.
func unhold(claim object.Object) {
	annotate(claim, backup.AnnotationRestoring, "")
	annotate(claim, backup.AnnotationSetAside, "")
}

// listClaimUsers adds the workloads that use the restored claims to the response. The user must stop
// them to switch back to the replaced data.
func (r *restore) listClaimUsers() error {
	if !r.req.GetReplace() {
		return nil
	}
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || !kind.Manifest {
			continue
		}
		for _, row := range r.Cfg.Consensus.Store().List(kind.Name, r.scope(), "") {
			obj, err := object.DecodeAny(row)
			if err != nil {
				return err
			}
			if user := r.claimUser(obj); user != nil {
				r.out.Users = append(r.out.Users, user)
			}
		}
	}
	return nil
}

// claimUser describes a workload that runs Pods with restored claims, or returns nil.
func (r *restore) claimUser(obj object.Object) *skeinv1.ClaimUser {
	kind := object.KindOf(obj)
	if object.Generated(obj) || kind.Ended != nil && kind.Ended(obj) {
		return nil
	}

	user := &skeinv1.ClaimUser{Object: backend.RefOf(object.KeyOf(obj))}
	for _, g := range r.groups {
		for _, name := range g.GetClaims() {
			if usesClaim(obj, claimKey(g.GetNamespace(), name)) {
				user.Claims = append(user.Claims, name)
			}
		}
	}
	if len(user.GetClaims()) == 0 {
		return nil
	}

	if kind.Scale != nil && len(obj.GetOwnerReferences()) == 0 { // an owner would scale it up again
		user.Replicas = *kind.Scale(obj)
	}
	return user
}
