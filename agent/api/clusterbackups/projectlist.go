package clusterbackups

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// A ProjectBackup is a cluster backup from the point of view of one project.
type ProjectBackup struct {
	ID          string
	Time        time.Time
	Destination string // empty unless the caller may list backup schedules
	Incomplete  bool   // it lacks a claim or a host path of the project
	Split       bool   // the project's data is not from one instant
	Damaged     bool
}

// ListForProject returns the backups in the destinations of the schedules that cover a project, newest
// first. notices describes the destinations that were not listed within wait. The caller must have
// authorized the request.
func (l *ClaimLister) ListForProject(ctx context.Context, namespace string, wait time.Duration) (backups []ProjectBackup, notices []string, _ error) {
	q, err := l.newQuery(ctx, namespace, "")
	if err != nil {
		return nil, nil, err
	}
	schedules, err := l.schedulesOf(namespace)
	if err != nil {
		return nil, nil, err
	}

	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	seen := map[string]bool{} // schedules can share a destination
	for _, b := range schedules {
		all, err := l.start(ctx, b).wait(waiting)
		if err != nil {
			notices = append(notices, q.describeFailure(b, err))
		}

		for _, listed := range all {
			key := b.Spec.Endpoint + " " + b.Spec.Destination + " " + listed.ID
			if seen[key] || !q.coversProject(listed.Record) {
				continue
			}
			seen[key] = true
			backups = append(backups, q.describeProject(listed, b.Spec.Destination))
		}
	}

	slices.SortStableFunc(backups, func(a, b ProjectBackup) int { return b.Time.Compare(a.Time) })
	return backups, notices, nil
}

// coversProject reports whether a backup has or lacks data of the namespace. r may be nil.
func (q *claimQuery) coversProject(r *clusterbackup.Record) bool {
	if r == nil || r.DataOnly {
		return false
	}
	isRelated := r.Cluster == q.cluster || slices.Contains(q.ancestors, r.Cluster)
	return isRelated && (r.HasDataOf(q.namespace) || r.LacksDataOf(q.namespace))
}

func (q *claimQuery) describeProject(listed *clusterbackup.Listed, destination string) ProjectBackup {
	r := listed.Record
	b := ProjectBackup{ID: r.ID, Time: r.Time, Incomplete: r.LacksDataOf(q.namespace), Split: r.IsSplit(q.namespace), Damaged: listed.Err != nil}
	if q.admin {
		b.Destination = destination
	}
	return b
}
