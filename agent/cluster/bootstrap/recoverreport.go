package bootstrap

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/cluster/recovery"
	"github.com/skein-dev/skein/agent/internal/applyhint"
)

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// printSalvage continues the summary of a damaged log.
func printSalvage(w io.Writer, f *voterLog) {
	s := f.salvage
	source := "the log"
	switch {
	case s.Base != "" && s.BaseIndex == f.copy.LastIndex:
		source = s.Base
	case s.Base != "":
		source = fmt.Sprintf("%s up to entry %d, and then the log", s.Base, s.BaseIndex)
	}

	fmt.Fprintf(w, "  read from    %s\n", source)
	for _, finding := range slices.Concat(s.Damage, s.Unusable) {
		fmt.Fprintf(w, "  damage       %s\n", finding)
	}
}

// printLoss reports the changes that a damaged log has lost. newest is the highest index that any file mentions.
func printLoss(w io.Writer, own *voterLog, newest uint64) {
	fmt.Fprintf(w, "\nThe Raft log is damaged. The newest readable state is from %s.\n", formatTime(own.copy.Written))
	switch lost := newest - own.copy.LastIndex; {
	case lost == 0:
		fmt.Fprintln(w, "This node has no sign of a later change. If there was one, it is lost.")
	case own.salvage.NewestAt.After(own.copy.Written):
		fmt.Fprintf(w, "Later changes are lost: at least %s, up to %s or later.\n", countEntries(lost), formatTime(own.salvage.NewestAt))
	default:
		fmt.Fprintf(w, "Later changes are lost: at least %s.\n", countEntries(lost))
	}

	fmt.Fprintln(w, "The data in volumes and host directories is not changed.")
	fmt.Fprintln(w, `Tokens that were revoked after that time are valid again, and newer ones are not: check "skein token ls".`)
	fmt.Fprintln(w, "Later changes to Secrets and permissions, and removals of projects and nodes, are undone too.")
}

func countEntries(n uint64) string {
	if n == 1 {
		return "1 entry"
	}
	return fmt.Sprint(n, " entries")
}

// printPrepared reports what a recovery does about the data that may be newer than the state.
func printPrepared(w io.Writer, report *recovery.Report) {
	var stopped, missing, others []string
	for _, project := range report.Projects {
		apply := "\n    " + applyhint.Command(project.Name)
		switch {
		case project.Missing:
			missing = append(missing, project.Name)
		case project.Reason != "":
			stopped = append(stopped, project.Name+": "+project.Reason+apply)
		default:
			others = append(others, project.Name)
		}
	}

	printList(w, "These projects may be older than their data. Each stays stopped until you apply its newest Compose file, "+
		"which keeps the digests that last ran for its tags:", stopped)
	printList(w, `These projects are not in the state. After the recovery, "skein status" has the commands that adopt their volumes and apply them:`, missing)

	confirmation := "once the agent has checked their volumes:"
	if len(report.Nodes) > 1 {
		confirmation = "once the nodes " + strings.Join(report.Nodes, ", ") + " have confirmed that. Otherwise they need an apply too:"
	}
	printList(w, "This node has no sign of a later release of these projects. They can start Pods again "+confirmation, others)

	printList(w, "These workloads have data, but belong to no Compose project, so they are not checked. They start as the state has them:", report.Unchecked)
	printList(w, "These operations were in progress, and are not resumed:", report.Ended)
	printList(w, "These no longer expire, because they may have been needed since. Delete them when you are sure:", report.Kept)
}

func printList(w io.Writer, heading string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(w, "\n%s\n  %s\n", heading, strings.Join(items, "\n  "))
	}
}
