package diagnose

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// addProjectCopies adds a note for each copy of a project among the namespaces that o covers.
func (dg *Diagnoser) addProjectCopies(o *Overview) error {
	store := dg.Cfg.Consensus.Store()

	for _, row := range store.List(cluster.KindProjectCopy, "", "") {
		if len(o.Namespaces) > 0 && !slices.Contains(o.Namespaces, row.Key.Name) {
			continue
		}

		record, err := object.Shared[cluster.ProjectCopy](row)
		if err != nil {
			return err
		}

		note := "project " + record.Name + " is a copy of " + record.Source
		if _, exists := store.Get(state.Key{Kind: object.KindNamespace, Name: record.Name}); !exists || record.Expired {
			o.Notes = append(o.Notes, note+" that has ended and is being removed")
			continue
		}

		if record.Expiry == nil {
			note += " and does not expire"
		} else {
			note += " and expires in " + kind.FormatDuration(record.Expiry.At.Sub(dg.Cfg.Now()))
		}
		if record.AllowEgress {
			note += "; it can reach the outside"
		}
		if len(record.Unfilled) > 0 {
			note += "; it has not received the data of " + strings.Join(record.Unfilled, ", ") + " yet"
		}
		o.Notes = append(o.Notes, note)
	}

	return nil
}
