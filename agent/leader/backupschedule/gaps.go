package backupschedule

import (
	"cmp"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// maxOmitted bounds the size of a schedule's status.
const maxOmitted = 200

// gapsOf describes what a backup lacks. busy is from the previous backup.
func gapsOf(contents *clusterbackup.Contents, busy []cluster.BusyProject, now time.Time) cluster.BackupGaps {
	_, missing, unfrozen := contents.ClaimNames()
	gaps := cluster.BackupGaps{
		MissingClaims: missing, Unfrozen: append(unfrozen, contents.UnfrozenPaths()...), HostPaths: contents.HostPaths,
		DamagedData: contents.DamagedClaimNames(),
		Covered:     coveredProjects(contents), Omitted: omittedPaths(contents), Busy: busyProjects(contents, busy, now),
	}
	if len(contents.Missing) > 0 {
		gaps.Reason = contents.Missing[0].Reason
	}
	for _, p := range contents.MissingPaths {
		gaps.MissingPaths = append(gaps.MissingPaths, p.String())
		gaps.Reason = cmp.Or(gaps.Reason, p.Reason)
	}
	for _, m := range contents.MissingImages {
		gaps.MissingImages = append(gaps.MissingImages, m.Image)
		gaps.Reason = cmp.Or(gaps.Reason, m.Reason)
	}
	for _, instant := range contents.SplitProjects() {
		gaps.Split = append(gaps.Split, instant.Namespace)
	}
	return gaps
}

// coveredProjects includes the projects whose paths are all left out on purpose.
func coveredProjects(contents *clusterbackup.Contents) []string {
	covered, lacking := contents.PathProjects()
	for _, p := range contents.OmittedPaths {
		if p.Undecided {
			lacking = append(lacking, p.Namespaces()...)
		} else {
			covered = append(covered, p.Namespaces()...)
		}
	}

	slices.Sort(covered)
	return slices.DeleteFunc(slices.Compact(covered), func(project string) bool { return slices.Contains(lacking, project) })
}

// omittedPaths lists the undecided paths first.
func omittedPaths(contents *clusterbackup.Contents) []cluster.OmittedPath {
	var undecided, others []cluster.OmittedPath
	for _, p := range contents.OmittedPaths {
		omitted := cluster.OmittedPath{Path: p.String(), Projects: p.Namespaces(), Reason: p.Reason, Undecided: p.Undecided}
		if p.Undecided {
			undecided = append(undecided, omitted)
		} else {
			others = append(others, omitted)
		}
	}

	all := slices.Concat(undecided, others)
	return all[:min(len(all), maxOmitted)]
}

// busyProjects keeps a project that has had its long pause until the next one is due, even if it is idle
// now. Otherwise it could have two on one day.
func busyProjects(contents *clusterbackup.Contents, before []cluster.BusyProject, now time.Time) []cluster.BusyProject {
	busy := slices.DeleteFunc(slices.Clone(before), func(b cluster.BusyProject) bool { return b.Pause.Duration == 0 || !b.Next.After(now) })
	for _, instant := range contents.Instants {
		if !instant.Busy {
			continue
		}

		isSame := func(b cluster.BusyProject) bool { return b.Namespace == instant.Namespace }
		next := cluster.BusyProject{Namespace: instant.Namespace, Next: metav1.NewTime(instant.NextLongPause)}
		next.Pause.Duration = instant.Pause
		if i := slices.IndexFunc(before, isSame); i >= 0 && instant.Pause == 0 {
			next.Pause = before[i].Pause
		}
		busy = append(slices.DeleteFunc(busy, isSame), next)
	}
	return busy
}
