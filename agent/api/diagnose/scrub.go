package diagnose

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// addScrubs reports the differences between the copies of a volume that no checksum has decided. File
// names appear only in notes, because notification targets receive the problems.
func (dg *Diagnoser) addScrubs(ctx context.Context, o *Overview, v *mirroredVolume) {
	claim := backend.ClaimOf(v.PersistentVolume)
	readData := authz.Action("get", "", "persistentvolumeclaims/data").In(claim.Namespace, claim.Name)

	for _, c := range v.mirror.GetCopies() {
		node := c.GetNode()
		found := v.mirror.Differences[node]

		if overwritten := v.mirror.Overwritten[node]; overwritten > 0 {
			o.Notes = append(o.Notes, fmt.Sprintf(
				"%s: a scrub found %s on node %s that differed from the primary and had no checksums, and overwrote them; check the disks of both nodes",
				v.subject(), bytesize.BinaryWithUnit(overwritten), node))
		}

		if found.Unrepaired > 0 {
			o.add(objectProblem(claim, "scrub:"+node, fmt.Sprintf(
				"%s has %s on node %s that differ from the primary, and the scrub does not overwrite them: %s; check the disks of both nodes, and their free space",
				v.subject(), bytesize.BinaryWithUnit(found.Unrepaired), node, found.Problem)))
		}

		if len(found.Files) > 0 && dg.Allowed(ctx, readData) {
			o.Notes = append(o.Notes, fmt.Sprintf("%s: the differences on node %s may affect %s",
				v.subject(), node, quoteAll(found.Files)))
		}
	}
}

// quoteAll lists names that may contain control characters.
func quoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return strings.Join(quoted, ", ")
}
