package dashboard

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/api/clusterbackups"
	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
)

const (
	// backupsWait is how long a page waits for the destinations. A later refresh shows the rest.
	backupsWait = time.Second
	maxBackups  = 10
)

// A BackupLister lists the backups of a project; see clusterbackups.ClaimLister.
type BackupLister interface {
	ListForProject(ctx context.Context, namespace string, wait time.Duration) ([]clusterbackups.ProjectBackup, []string, error)
}

type backupList struct {
	Items   []backupRow
	More    int
	Notices []string
	LeftOut []string // describes the data that the last backups do not have
}

type backupRow struct {
	clusterbackups.ProjectBackup
	State fact
}

// projectBackups returns nil if no schedule covers the project.
func (s *server) projectBackups(ctx context.Context, p *project) (*backupList, error) {
	schedules, err := neglect.SchedulesOf(s.store(), p.Name)
	if err != nil || len(schedules) == 0 {
		return nil, err
	}
	backups, notices, err := s.Backups.ListForProject(ctx, p.Name, backupsWait)
	if err != nil {
		return nil, err
	}

	list := &backupList{Notices: notices, More: max(0, len(backups)-maxBackups), LeftOut: leftOut(schedules, p.Name)}
	if foreign := neglect.ForeignData(s.Backend, p.Name, p.workloads()); foreign != "" {
		list.LeftOut = append(list.LeftOut, foreign+": skein does not manage that storage")
	}
	for _, b := range backups[:len(backups)-list.More] {
		list.Items = append(list.Items, backupRow{ProjectBackup: b, State: backupState(b)})
	}
	return list, nil
}

func backupState(b clusterbackups.ProjectBackup) fact {
	switch {
	case b.Damaged:
		return fact{"Damaged", bad, "a file of the backup is missing or damaged"}
	case b.Incomplete:
		return fact{"Incomplete", warning, "some of the project's data could not be read"}
	case b.Split:
		return fact{"Not one instant", warning, "the services have data from different times"}
	}
	return fact{Text: "Complete", Tone: good}
}

// leftOut describes the host paths and files of a project that the last backups omit on purpose.
func leftOut(schedules []*cluster.BackupSchedule, project string) (texts []string) {
	for _, b := range schedules {
		for _, path := range b.Status.Gaps.Omitted {
			if slices.Contains(path.Projects, project) {
				texts = append(texts, path.Path+": "+path.Reason)
			}
		}
		if len(b.Spec.Exclude) > 0 {
			texts = append(texts, "files in host paths that match "+strings.Join(b.Spec.Exclude, ", "))
		}
	}

	slices.Sort(texts)
	return slices.Compact(texts)
}

// backupFact summarizes the last backup of a project's volumes and host paths.
func (s *server) backupFact(p *project, volumes []*object.BackupMember) (fact, error) {
	out := lastBackup(volumes, s.now())
	if paths := neglect.ProjectPaths(s.Backend, p.Name, p.workloads()); paths != "" {
		schedules, err := neglect.SchedulesOf(s.store(), p.Name)
		if err != nil {
			return fact{}, err
		}

		ofPaths := lastPathBackup(schedules, p.Name, paths, s.now())
		if len(volumes) == 0 || ofPaths.Tone == warning {
			out = ofPaths
		}
	}

	if foreign := neglect.ForeignData(s.Backend, p.Name, p.workloads()); foreign != "" {
		out.Tone = warning
		if out.Why != "" {
			out.Why += "; "
		}
		out.Why += "skein does not back up " + foreign
	}
	return out, nil
}

// lastPathBackup describes the newest scheduled backup that has all host paths of a project.
func lastPathBackup(schedules []*cluster.BackupSchedule, project, paths string, now time.Time) fact {
	if len(schedules) == 0 {
		return fact{"No schedule", warning, "no schedule backs up " + paths}
	}

	var last time.Time
	for _, b := range schedules {
		if slices.Contains(b.Status.Gaps.Covered, project) && b.Status.LastStart.After(last) {
			last = b.Status.LastStart.Time
		}
	}
	switch age := now.Sub(last); {
	case last.IsZero():
		return fact{"Incomplete", warning, "the last scheduled backup does not have all of " + paths}
	case age >= oldBackup:
		return fact{Text: ago(age), Tone: warning}
	default:
		return fact{Text: ago(age), Tone: good}
	}
}
