package names

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/storage/volumename"
)

// PlanAdoption returns how the cluster continues with the newest copy of an unknown volume, and warnings
// about writes that this copy may lack. found is false unless Unknown lists the volume without a problem.
func (r *Registry) PlanAdoption(id string) (plan volumeops.Adoption, warnings []string, found bool) {
	volumes := r.unknownVolumes()
	i := slices.IndexFunc(volumes, func(v unknownVolume) bool { return v.id == id })
	if i < 0 || volumes[i].copies[0].GetProblem() != "" {
		return volumeops.Adoption{}, nil, false
	}

	v := volumes[i]
	best := v.copies[0]
	plan = volumeops.Adoption{ID: id, Node: best.node, Name: v.name, Ownership: v.ownership()}
	if best.isImage() {
		plan.Mirror = v.mirrorState(r.origin().Recoveries)
	}
	return plan, v.warnings(), true
}

// ownership returns the Ownership with which the node uses its copy, and the other nodes give up theirs.
func (v unknownVolume) ownership() storage.Ownership {
	best := v.copies[0]
	if best.form() == volumename.Directory {
		return storage.Ownership{Generation: best.GetGeneration()}
	}

	newest := v.name.Generation
	for _, c := range v.copies {
		newest = max(newest, c.GetGeneration())
	}
	return storage.Ownership{
		Generation: newest + 1, Quarantined: best.GetAside(), Mirrored: best.isImage(), Thin: best.GetRecord().GetThin(),
	}
}

// mirrorState returns the state after a forced failover to the first copy. Its record follows those of
// all other copies, also of ones that appear later, so their nodes retire them instead of serving them.
func (v unknownVolume) mirrorState(recoveries uint64) *storage.MirrorState {
	best := v.copies[0]
	record := mirrorstate.Record{
		Generation: max(v.record.Generation+1, recoveries),
		Revision:   v.record.Revision + 1,
		Epoch:      v.record.Epoch + 1,
		Primary:    best.GetImage(),
		Members:    []mirrorstate.Member{{Image: best.GetImage(), Node: best.node, InSync: true}},
		Size:       best.GetRecord().GetSize(),
		Thin:       best.GetRecord().GetThin(),
		Formatted:  true,
	}
	return &storage.MirrorState{Record: record, Limited: record.Thin, ForcedEpoch: record.Epoch, Inherited: record.Generation - recoveries}
}

// warnings describes why the first copy may lack writes.
func (v unknownVolume) warnings() (warnings []string) {
	best := v.copies[0]
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }

	for _, c := range v.copies {
		if c.GetProblem() != "" && c.form() != volumename.Retired {
			warn("%s on node %s was not used: %s", c.GetPath(), c.node, c.GetProblem())
		}
	}

	switch {
	case best.isImage() != v.mirrored():
		warn("this data is from before the volume was converted, so it lacks later writes")
	case best.form() == volumename.Replica:
		at := time.UnixMilli(best.GetAtUnixMs()).UTC().Format("2006-01-02 15:04:05 MST")
		warn("only a replica was found, so writes after %s are missing", at)
	case best.form() == volumename.Quarantined:
		warn("this data is from before a failover, so it lacks later writes")
	case !best.isImage():
		if v.name.Generation > best.GetGeneration() {
			warn("the volume had moved to another node, whose data was not found; later writes are missing")
		}
	case !v.inSync(best):
		warn("only a copy that was out of date was found, so later writes are missing")
	default:
		for _, member := range v.record.Members {
			found := slices.ContainsFunc(v.copies, func(c nodeCopy) bool { return c.GetImage() == member.Image })
			if member.InSync && !found {
				warn("the adopted copy was in sync when its former node %s stopped; if the volume then kept running on the former node %s, "+
					"whose copy was not found, those writes are missing", v.record.Member(best.GetImage()).Node, member.Node)
			}
		}
	}
	return warnings
}
