package clusterbackups

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A replicatedSet is a StatefulSet or a custom object, whose members may replicate their data.
type replicatedSet struct {
	name   string              // KIND/NAME
	set    *appsv1.StatefulSet // nil for a custom object
	claims []*corev1.PersistentVolumeClaim
}

// replicatedSets returns the owners of the cluster's claims in the scope of the restore.
func (r *restore) replicatedSets() ([]*replicatedSet, error) {
	claims, err := listOf[corev1.PersistentVolumeClaim](r.Server, object.KindPersistentVolumeClaim, r.scope())
	if err != nil {
		return nil, err
	}
	sets, err := listOf[appsv1.StatefulSet](r.Server, object.KindStatefulSet, r.scope())
	if err != nil {
		return nil, err
	}
	byName := map[string]*replicatedSet{}
	add := func(claim *corev1.PersistentVolumeClaim, name string, set *appsv1.StatefulSet) {
		key := claim.Namespace + "/" + name
		if byName[key] == nil {
			byName[key] = &replicatedSet{name: name, set: set}
		}
		byName[key].claims = append(byName[key].claims, claim)
	}
	for _, claim := range claims {
		for _, owner := range claim.OwnerReferences {
			if object.IsExtension(owner.APIVersion) {
				group, _, _ := strings.Cut(owner.APIVersion, "/")
				add(claim, strings.ToLower(owner.Kind)+"."+group+"/"+owner.Name, nil)
			}
		}
		for _, set := range sets {
			if _, owned := apps.OrdinalOfClaim(set, claim.Name); owned && set.Namespace == claim.Namespace {
				add(claim, "statefulset/"+set.Name, set)
			}
		}
	}
	var out []*replicatedSet
	for _, key := range slices.Sorted(maps.Keys(byName)) {
		out = append(out, byName[key])
	}
	return out, nil
}

// chooseHeld determines the claims to hold while data is replaced. It fails if a member of a
// replicated database would keep newer data, with which it could overwrite the restored members.
func (r *restore) chooseHeld() error {
	groupOf := map[state.Key]*skeinv1.RestoreGroup{}
	for _, g := range r.out.GetGroups() {
		for _, name := range g.GetClaims() {
			groupOf[claimKey(g.GetNamespace(), name)] = g
			r.held[claimKey(g.GetNamespace(), name)] = true
		}
	}
	sets, err := r.replicatedSets()
	if err != nil {
		return err
	}
	for _, s := range sets {
		if err := r.checkMembers(s, groupOf); err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) checkMembers(s *replicatedSet, groupOf map[state.Key]*skeinv1.RestoreGroup) error {
	groups := map[*skeinv1.RestoreGroup]bool{}
	var newer []*corev1.PersistentVolumeClaim
	for _, claim := range s.claims {
		_, volume, err := r.current(object.KeyOf(claim))
		switch g := groupOf[object.KeyOf(claim)]; {
		case err != nil:
			return err
		case g != nil:
			groups[g] = true
		case volume != nil && storage.IsManaged(volume) && !storage.OwnershipOf(volume).New && claim.DeletionTimestamp == nil:
			newer = append(newer, claim)
		}
	}
	if len(groups) == 0 {
		return nil
	}
	flag := backend.ExplicitNamespaceFlag(s.claims[0].Namespace)
	hint := fmt.Sprintf("delete it with \"skein delete %s%s\", wait until its claims are deleted, and restore again", s.name, flag)
	for _, claim := range newer {
		if s.set != nil {
			hint = fmt.Sprintf("run \"skein scale %s --replicas 0%s\" and \"skein volume rm %s%[2]s\", which keeps that data for at most seven days, and restore again", s.name, flag, claim.Name)
		}
		if s.set == nil || r.runsAfterRestore(s.set, claim) {
			return refuse(hint, "cannot replace the data of %s, because its claim %s is not in the backup and could overwrite the restored data; nothing was changed", s.name, claim.Name)
		}
		r.held[object.KeyOf(claim)] = true
		r.warn("%s is not in the backup and keeps its newer data; before you scale up %s, run \"skein volume rm %s%s\", which keeps that data for at most seven days",
			describe(claim), s.name, claim.Name, flag)
	}
	return nil
}

// runsAfterRestore reports whether a StatefulSet will have the Pod that uses one of its claims.
func (r *restore) runsAfterRestore(set *appsv1.StatefulSet, claim *corev1.PersistentVolumeClaim) bool {
	ordinal, _ := apps.OrdinalOfClaim(set, claim.Name)
	for _, saved := range all[*appsv1.StatefulSet](r.objects) {
		if object.KeyOf(saved) == object.KeyOf(set) {
			set = saved
		}
	}
	if set.Spec.Ordinals != nil {
		ordinal -= int(set.Spec.Ordinals.Start)
	}
	return ordinal >= 0 && (set.Spec.Replicas == nil || ordinal < int(*set.Spec.Replicas))
}
