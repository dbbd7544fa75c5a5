package diagnose

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumedamage"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// repairNoteAge is how long status has a note about a repair. It is the interval of scrubs.
	repairNoteAge = 7 * 24 * time.Hour
	// maxDamageNotes limits the notes on one volume. "skein volume describe" has all.
	maxDamageNotes = 4
)

// addDamage reports the blocks of a volume that did not match their checksums. File names appear only
// in notes, because notification targets receive the problems.
func (dg *Diagnoser) addDamage(ctx context.Context, o *Overview, v *mirroredVolume) {
	results := v.mirror.PrimaryResults()
	for _, c := range v.mirror.GetCopies() {
		dg.addRepair(o, v, c.GetNode())

		// A mirror also receives the primary's damage, however good its own disk is.
		if c.GetDamagedBytes() > results.DamagedBytes {
			o.Notes = append(o.Notes, fmt.Sprintf("%s: the mirror on node %s has %s of damaged blocks that are not repaired; check that node's disk",
				v.subject(), c.GetNode(), bytesize.BinaryWithUnit(c.GetDamagedBytes())))
		}
	}

	if results.DamagedBytes == 0 {
		return
	}

	claim := backend.ClaimOf(v.PersistentVolume)
	node := v.mirror.GetCopies()[0].GetNode()
	size := bytesize.BinaryWithUnit(results.DamagedBytes)
	describe := fmt.Sprintf("skein volume describe %s -n %s", claim.Name, claim.Namespace)
	switch {
	case results.Affected.Equal(damage.Report{}):
		p := objectProblem(claim, "damage", fmt.Sprintf("%s has %s of damaged blocks on node %s, which are being examined", v.subject(), size, node))
		p.Transient = true
		o.add(p.withRemedy(describe))
		return
	case !results.Affected.AffectsData():
		o.Notes = append(o.Notes, fmt.Sprintf("%s has %s of damaged blocks on node %s; they are unused, and stay listed until they are overwritten",
			v.subject(), size, node))
		return
	}

	disks := "that node's disk"
	if len(v.mirror.GetCopies()) > 1 {
		disks = "the disks of its nodes" // the damage may have come from an earlier primary
	}
	text := fmt.Sprintf("%s has %s on node %s, which no other copy could repair; check %s (see %q)",
		v.subject(), results.Affected.Summary(), node, disks, describe)
	o.add(objectProblem(claim, "damage", text).withRemedy(describe))

	advice := volumedamage.Advise(ctx, dg.Server, v.PersistentVolume, v.mirror)
	for _, a := range advice[:min(len(advice), maxDamageNotes)] {
		o.Notes = append(o.Notes, v.subject()+": "+formatAdvice(a))
	}
}

func formatAdvice(a *skeinv1.DamageAdvice) string {
	if a.GetCommand() == "" {
		return a.GetText()
	}
	return a.GetText() + `, run "` + a.GetCommand() + `"`
}

// addRepair adds a note about a copy's recent repairs, and a notice on each day that has one.
func (dg *Diagnoser) addRepair(o *Overview, v *mirroredVolume, node string) {
	results := v.mirror.Results[node]
	age := dg.Cfg.Now().Sub(results.LastRepair)
	if results.RepairedBytes == 0 || age > repairNoteAge {
		return
	}

	text := fmt.Sprintf("%s: %s of damaged blocks on node %s were repaired from another copy, most recently at %s; check that node's disk",
		v.subject(), bytesize.BinaryWithUnit(results.RepairedBytes), node, formatTime(results.LastRepair))
	o.Notes = append(o.Notes, text)

	if age < noticeAge {
		p := objectProblem(backend.ClaimOf(v.PersistentVolume), "repair:"+node+":"+results.LastRepair.UTC().Format(time.DateOnly), text)
		p.Since = results.LastRepair
		o.Notices = append(o.Notices, p)
	}
}
