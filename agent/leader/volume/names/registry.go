// Package names is the leader's side of the files with which volumes name themselves. It gives the nodes
// the names of their volumes, collects which images have run, and lists the volumes on their disks that
// the cluster does not know. It stores nothing in the Raft log: each term starts from the nodes' reports.
package names

import (
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Registry holds the nodes' reports during one term.
type Registry struct {
	store  *state.Store
	origin func() volumename.Origin
	seed   maphash.Seed // makes the versions of each term differ

	mu      sync.Mutex
	nodes   map[string]report
	runs    map[string]volumename.Runs // of all nodes, by project
	changes map[string]uint64          // how often those have changed
}

// A report is what one node has on its disk. Its maps and slices are replaced, never modified.
type report struct {
	unknown []*skeinv1.UnassignedData
	runs    map[string]volumename.Runs // by project; nil until the node has reported them
	// projects has those of the node's volumes.
	projects []string
}

// New returns an empty Registry. origin returns the cluster's present history.
func New(store *state.Store, origin func() volumename.Origin) *Registry {
	return &Registry{
		store: store, origin: origin, seed: maphash.MakeSeed(),
		nodes: map[string]report{}, runs: map[string]volumename.Runs{}, changes: map[string]uint64{},
	}
}

// Report records a node's report, and returns the names of its volumes if those may have changed.
func (r *Registry) Report(node string, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	claims, err := r.assignedClaims(node)
	if err != nil {
		return nil, err
	}

	res := &skeinv1.ReportNamesResponse{}
	volumes := &volumeIndex{store: r.store}
	var next report
	for id, copies := range byVolume(req.GetUnassigned()) {
		pv, err := volumes.find(id)
		switch {
		case err != nil:
			return nil, err
		case pv == nil && !r.wasDeleted(copies):
			next.unknown = append(next.unknown, copies...)
			continue
		case pv != nil && pv.Spec.ClaimRef != nil:
			claims[id] = pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
		}
		res.Known = append(res.Known, id)
	}

	for _, claim := range claims {
		next.projects = append(next.projects, claimKey(claim).Namespace)
	}
	slices.Sort(next.projects)
	next.projects = slices.Compact(next.projects)

	projects := r.record(node, next, req, res)
	res.Version = r.version(claims, projects)
	if res.GetVersion() == req.GetVersion() {
		return res, nil
	}

	for project := range projects {
		res.Projects = append(res.Projects, namemsg.Project(volumename.Project{Project: project, Ran: r.Runs(project)}))
	}
	res.Names, err = r.namesOf(claims, volumes)
	return res, err
}

// record stores a report, and sets the fields of res that concern its projects. It returns how often the
// runs of each of the node's projects have changed.
func (r *Registry) record(node string, next report, req *skeinv1.ReportNamesRequest, res *skeinv1.ReportNamesResponse) map[string]uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()

	next.runs = r.nodes[node].runs
	if req.GetHasProjects() {
		next.runs = map[string]volumename.Runs{}
	}
	for _, message := range req.GetProjects() {
		project := namemsg.ProjectOf(message)
		_, exists := r.store.Get(state.Key{Kind: object.KindNamespace, Name: project.Project})
		switch {
		case !req.GetHasProjects():
		case !exists && project.Origin == r.origin():
			res.Forget = append(res.Forget, project.Project)
			delete(r.runs, project.Project)
			delete(r.changes, project.Project)
		default:
			next.runs[project.Project] = project.Ran
			r.merge(project.Project, project.Ran)
		}
	}
	r.nodes[node] = next
	res.NeedProjects = next.runs == nil

	changes := map[string]uint64{}
	for _, project := range slices.AppendSeq(slices.Clone(next.projects), maps.Keys(next.runs)) {
		changes[project] = r.changes[project]
	}
	return changes
}

// assignedClaims returns the NAMESPACE/NAME of the claims of a node's volumes, by volume ID.
func (r *Registry) assignedClaims(node string) (map[string]string, error) {
	assignment, err := object.VolumeAssignmentOf(r.store, node)
	claims := map[string]string{}
	for id, entry := range assignment.Volumes {
		if !entry.Remove {
			claims[id] = entry.Claim
		}
	}
	for id, entry := range assignment.Mirrors {
		if !entry.Remove {
			claims[id] = entry.Claim
		}
	}
	return claims, err
}

// wasDeleted reports whether a node's copies of a volume without a PersistentVolume are leftovers of a
// deletion. A history that has named a volume can lose it in no other way. The owner's data is never a
// leftover, because a deletion waits for that node unless the node was removed.
func (r *Registry) wasDeleted(copies []*skeinv1.UnassignedData) bool {
	for _, data := range copies {
		form := volumename.Form(data.GetForm())
		isPrimary := form == volumename.Mirror && data.GetImage() == data.GetRecord().GetPrimary()
		if form == volumename.Directory || isPrimary {
			return false
		}
		if namemsg.NameOf(data.GetName()).Origin != r.origin() {
			return false
		}
	}
	return true
}

// version returns a value that changes with the names of volumes and the runs of projects. It decodes no
// object.
func (r *Registry) version(claims map[string]string, changes map[string]uint64) uint64 {
	rowVersion := func(key state.Key) uint64 {
		if row, exists := r.store.Get(key); exists {
			return row.Version
		}
		return 0
	}

	sum := maphash.Comparable(r.seed, r.origin())
	for id, claim := range claims {
		sum += maphash.String(r.seed, fmt.Sprint(id, " ", rowVersion(volumeKey(id)), rowVersion(claimKey(claim))))
	}
	for project, count := range changes {
		sum += maphash.String(r.seed, fmt.Sprint(project, " ", count))
	}
	return sum
}

// keptAnnotations are those of a claim that an apply reads to decide what the claim stores, whether its
// local files were copied, and how much space it needs.
var keptAnnotations = []string{
	mountopts.AnnotationReplica, mountopts.AnnotationReserve,
	"compose.skein.dev/default-size", "compose.skein.dev/folder", "compose.skein.dev/imported-at", "compose.skein.dev/root",
}

// namesOf returns the names of the volumes whose IDs are the keys of claims.
func (r *Registry) namesOf(claims map[string]string, volumes *volumeIndex) (map[string]*skeinv1.VolumeName, error) {
	names := map[string]*skeinv1.VolumeName{}
	for id := range claims {
		pv, err := volumes.find(id)
		if err != nil {
			return nil, err
		}
		if pv == nil || pv.Spec.ClaimRef == nil || pv.DeletionTimestamp != nil {
			continue
		}

		name, err := r.nameOf(pv)
		if err != nil {
			return nil, err
		}
		names[id] = namemsg.Name(name)
	}
	return names, nil
}

// nameOf returns the name of a volume. If its claim is deleted, the node keeps the source that it has.
func (r *Registry) nameOf(pv *corev1.PersistentVolume) (volumename.Name, error) {
	ref := pv.Spec.ClaimRef
	ownership := storage.OwnershipOf(pv)
	name := volumename.Name{
		Project: ref.Namespace, Claim: ref.Name, Deleted: true, Size: pv.Spec.Capacity.Storage().String(), StorageClass: pv.Spec.StorageClassName,
		Mirrored: ownership.Mirrored, Generation: ownership.Generation, Origin: r.origin(),
	}
	for _, mode := range pv.Spec.AccessModes {
		name.AccessModes = append(name.AccessModes, string(mode))
	}

	row, exists := r.store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: ref.Namespace, Name: ref.Name})
	if !exists {
		return name, nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.Spec.VolumeName != pv.Name {
		return name, err
	}

	name.Deleted = false
	name.Source = claim.Annotations[release.AnnotationSource]
	name.Size = claim.Spec.Resources.Requests.Storage().String()
	name.Annotations = maps.Clone(claim.Annotations)
	maps.DeleteFunc(name.Annotations, func(key, _ string) bool { return !slices.Contains(keptAnnotations, key) })
	return name, nil
}

func byVolume(list []*skeinv1.UnassignedData) map[string][]*skeinv1.UnassignedData {
	copies := map[string][]*skeinv1.UnassignedData{}
	for _, data := range list {
		copies[data.GetVolume()] = append(copies[data.GetVolume()], data)
	}
	return copies
}

func volumeKey(name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolume, Name: name}
}

// claimKey returns the key for a NAMESPACE/NAME.
func claimKey(claim string) state.Key {
	namespace, name, _ := strings.Cut(claim, "/")
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
}

// A volumeIndex finds PersistentVolumes by the ID of their data.
type volumeIndex struct {
	store *state.Store
	// renamed has the volumes that users have created under another name. It is nil until it is needed.
	renamed map[string]*corev1.PersistentVolume
}

// find returns nil if there is no such volume.
func (x *volumeIndex) find(id string) (*corev1.PersistentVolume, error) {
	if row, exists := x.store.Get(volumeKey(id)); exists {
		return object.Decode[corev1.PersistentVolume](row)
	}
	if x.renamed != nil {
		return x.renamed[id], nil
	}

	renamed := map[string]*corev1.PersistentVolume{}
	for _, row := range x.store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if storage.IsManaged(pv) && pv.Spec.CSI.VolumeHandle != pv.Name {
			renamed[pv.Spec.CSI.VolumeHandle] = pv
		}
	}
	x.renamed = renamed
	return renamed[id], nil
}
