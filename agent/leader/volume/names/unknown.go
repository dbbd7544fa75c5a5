package names

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A nodeCopy is the data of an unknown volume in one directory of a node.
type nodeCopy struct {
	*skeinv1.UnassignedData
	node string
}

func (c nodeCopy) form() volumename.Form { return volumename.Form(c.GetForm()) }

func (c nodeCopy) isImage() bool {
	return c.form() == volumename.Mirror || c.form() == volumename.Retired
}

func (c nodeCopy) record() mirrorstate.Record { return storage.MirrorRecordOf(c.GetRecord()) }

// An unknownVolume is a volume that nodes have reported, and that has no PersistentVolume.
type unknownVolume struct {
	id     string
	copies []nodeCopy      // the one to adopt comes first
	name   volumename.Name // the zero value if no copy has one
	record mirrorstate.Record
}

// newUnknownVolume combines the copies of a volume.
func newUnknownVolume(id string, copies []nodeCopy) unknownVolume {
	v := unknownVolume{id: id, copies: copies}

	var ran volumename.Runs
	for _, c := range copies {
		if record := c.record(); record.After(v.record) {
			v.record = record
		}

		// Suggested commands contain the name.
		name := namemsg.NameOf(c.GetName())
		if len(validation.IsDNS1123Label(name.Project))+len(validation.IsDNS1123Subdomain(name.Claim)) > 0 {
			continue
		}

		ran = ran.Merge(name.Ran)
		learnedOfDeletion := name.Generation == v.name.Generation && name.Deleted
		if name.Generation > v.name.Generation || learnedOfDeletion {
			v.name = name
		}
	}
	v.name.Ran = ran

	slices.SortFunc(v.copies, v.compare)
	return v
}

// mirrored reports whether the volume's newest data is a block device.
func (v unknownVolume) mirrored() bool {
	if v.name.Claim != "" {
		return v.name.Mirrored
	}

	// A directory keeps the data until a conversion is complete, and a replica can outlast it.
	hasForm := func(form volumename.Form) bool {
		return slices.ContainsFunc(v.copies, func(c nodeCopy) bool { return c.form() == form })
	}
	return hasForm(volumename.Mirror) && !hasForm(volumename.Directory)
}

// compare puts the copy with the newer data first.
func (v unknownVolume) compare(a, b nodeCopy) int {
	prefer := func(has func(nodeCopy) bool) int {
		switch {
		case has(a) == has(b):
			return 0
		case has(a):
			return -1
		}
		return 1
	}

	return cmp.Or(
		prefer(func(c nodeCopy) bool { return c.GetProblem() == "" }),
		prefer(func(c nodeCopy) bool { return c.isImage() == v.mirrored() }),

		prefer(v.inSync),
		prefer(func(c nodeCopy) bool { return c.isImage() && c.GetImage() == v.record.Primary }),
		cmp.Compare(b.GetRecord().GetGeneration(), a.GetRecord().GetGeneration()),
		cmp.Compare(b.GetRecord().GetRevision(), a.GetRecord().GetRevision()),

		cmp.Compare(b.GetGeneration(), a.GetGeneration()),
		prefer(func(c nodeCopy) bool { return c.form() != volumename.Replica }),
		cmp.Compare(b.GetAtUnixMs(), a.GetAtUnixMs()),

		strings.Compare(a.node, b.node),
		strings.Compare(a.GetPath(), b.GetPath()),
	)
}

// inSync reports whether a copy has all flushed writes, according to the newest record that was found.
func (v unknownVolume) inSync(c nodeCopy) bool {
	return v.record.Member(c.GetImage()).InSync && !c.GetRestored()
}

// unknownVolumes returns the volumes that the cluster's nodes have reported as unknown, and that still are.
func (r *Registry) unknownVolumes() []unknownVolume {
	r.mu.Lock()
	copies := map[string][]nodeCopy{}
	for node, report := range r.nodes {
		if _, exists := r.store.Get(state.Key{Kind: object.KindNode, Name: node}); !exists {
			delete(r.nodes, node)
			continue
		}
		for _, data := range report.unknown {
			copies[data.GetVolume()] = append(copies[data.GetVolume()], nodeCopy{UnassignedData: data, node: node})
		}
	}
	r.mu.Unlock()

	var volumes []unknownVolume
	for _, id := range slices.Sorted(maps.Keys(copies)) {
		if _, exists := r.store.Get(volumeKey(id)); !exists {
			volumes = append(volumes, newUnknownVolume(id, copies[id]))
		}
	}
	return volumes
}

// Unknown lists the volumes on the nodes' disks that have no PersistentVolume, sorted by claim.
func (r *Registry) Unknown() []*skeinv1.UnknownVolume {
	var list []*skeinv1.UnknownVolume
	for _, v := range r.unknownVolumes() {
		best := v.copies[0]
		list = append(list, &skeinv1.UnknownVolume{
			Volume: v.id, Namespace: v.name.Project, Claim: v.name.Claim, Source: v.name.Source, Deleted: v.name.Deleted,
			Node: best.node, Path: best.GetPath(), Problem: best.GetProblem(),
		})
	}

	slices.SortStableFunc(list, func(a, b *skeinv1.UnknownVolume) int {
		return cmp.Or(strings.Compare(a.GetNamespace(), b.GetNamespace()), strings.Compare(a.GetClaim(), b.GetClaim()))
	})
	return list
}
