package clusterbackups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Any user who may list a claim's backups can cause requests to a schedule's bucket. These limits
// make the number of those requests independent of the number of calls.
const (
	// listingFresh is how long a listing or its failure is reused, unless the schedule adds a backup.
	listingFresh = 30 * time.Second
	// recordsKept is how long the records of a bucket stay in memory, and are not read again.
	recordsKept    = 15 * time.Minute
	listingTimeout = 3 * time.Minute
	// listingWait is how long a call waits for the buckets. The listings continue after that.
	listingWait = 20 * time.Second
)

// A ClaimLister finds the cluster backups that contain a claim.
type ClaimLister struct {
	server *Server

	mu      sync.Mutex
	buckets map[types.UID]*listedBucket // by schedule
}

type listedBucket struct {
	lister clusterbackup.Lister // used only by the latest listing
	latest *bucketListing
}

// A bucketListing is one attempt to list the bucket of a schedule.
type bucketListing struct {
	lastBackup string // of the schedule, when the listing started

	done     chan struct{} // closed when the following fields are set
	finished time.Time
	backups  []*clusterbackup.Listed
	err      error
}

// NewClaimLister returns a ClaimLister for the schedules of s.
func NewClaimLister(s *Server) *ClaimLister {
	return &ClaimLister{server: s, buckets: map[types.UID]*listedBucket{}}
}

// start returns a recent listing of a schedule's bucket, which may still be running. The listing
// outlives ctx, because a caller could otherwise restart it at will.
func (l *ClaimLister) start(ctx context.Context, b *cluster.BackupSchedule) *bucketListing {
	l.mu.Lock()
	defer l.mu.Unlock()

	bucket := l.buckets[b.UID]
	if bucket == nil {
		bucket = &listedBucket{}
		l.buckets[b.UID] = bucket
		time.AfterFunc(recordsKept, func() { l.forget(b.UID) })
	} else if !bucket.latest.outdated(b, l.server.Cfg.Now()) {
		return bucket.latest
	}

	listing := &bucketListing{lastBackup: b.Status.LastBackup, done: make(chan struct{})}
	bucket.latest = listing
	go func() {
		defer close(listing.done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), listingTimeout)
		defer cancel()

		store, _, err := l.server.openSchedule(b)
		if err == nil {
			listing.backups, err = bucket.lister.List(ctx, store)
		}
		listing.err = err
		listing.finished = l.server.Cfg.Now()
	}()
	return listing
}

func (l *ClaimLister) forget(schedule types.UID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.buckets, schedule)
}

func (l *bucketListing) isDone() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

func (l *bucketListing) outdated(b *cluster.BackupSchedule, now time.Time) bool {
	return l.isDone() && (l.lastBackup != b.Status.LastBackup || now.Sub(l.finished) >= listingFresh)
}

var errStillListing = errors.New("the bucket is slow or unreachable; try again later")

func (l *bucketListing) wait(ctx context.Context) ([]*clusterbackup.Listed, error) {
	select {
	case <-l.done:
	case <-ctx.Done():
	}
	if !l.isDone() {
		return nil, errStillListing
	}
	return l.backups, l.err
}

// A claimQuery selects the backups of one claim.
type claimQuery struct {
	namespace, name string
	cluster         string   // the ID of this cluster
	ancestors       []string // those of the clusters that the namespace was restored from
	last            string   // the ID of the backup that the claim's volume records; may be empty
	lastDamaged     bool     // that backup has damaged data of the claim
	lastIntact      string   // the ID of the last recorded backup that has none; may be empty
	admin           bool     // the caller may see destinations, and errors that could name them
}

// ListForClaim returns the cluster backups of a claim, which may have been deleted. It returns nil if
// no schedule covers the namespace and the claim records no backup. The caller must have authorized
// the request.
func (l *ClaimLister) ListForClaim(ctx context.Context, namespace, name string) (*skeinv1.ClaimClusterBackups, error) {
	q, err := l.newQuery(ctx, namespace, name)
	if err != nil {
		return nil, err
	}
	schedules, err := l.schedulesOf(namespace)
	if err != nil || len(schedules) == 0 && q.last == "" {
		return nil, err
	}

	listings := make([]*bucketListing, len(schedules))
	for i, b := range schedules {
		listings[i] = l.start(ctx, b)
	}
	waiting, cancel := context.WithTimeout(ctx, listingWait)
	defer cancel()

	out := &skeinv1.ClaimClusterBackups{}
	seen := map[string]bool{} // schedules can share a destination
	for i, b := range schedules {
		all, err := listings[i].wait(waiting)
		if err != nil {
			out.Notices = append(out.Notices, q.describeFailure(b, err))
		}
		for _, listed := range all {
			key := b.Spec.Endpoint + " " + b.Spec.Destination + " " + listed.ID
			if info := q.describe(listed, b); info != nil && !seen[key] {
				seen[key] = true
				out.Backups = append(out.Backups, info)
			}
		}
	}

	addUnlisted(out, q.last, q.lastDamaged)
	if q.lastDamaged {
		addUnlisted(out, q.lastIntact, false)
	}
	slices.SortStableFunc(out.Backups, func(a, b *skeinv1.ClaimClusterBackup) int {
		return cmp.Compare(b.GetTimeUnixMs(), a.GetTimeUnixMs())
	})
	return out, nil
}

// addUnlisted adds a backup that the claim's volume records, unless the ID is empty or is already listed.
func addUnlisted(out *skeinv1.ClaimClusterBackups, id string, damagedData bool) {
	hasID := func(b *skeinv1.ClaimClusterBackup) bool { return b.GetId() == id }
	started, err := clusterbackup.TimeOf(id)
	if err != nil || slices.ContainsFunc(out.GetBackups(), hasID) {
		return
	}
	out.Backups = append(out.Backups, &skeinv1.ClaimClusterBackup{Id: id, TimeUnixMs: started.UnixMilli(), Unlisted: true, DamagedData: damagedData})
}

func (l *ClaimLister) newQuery(ctx context.Context, namespace, name string) (*claimQuery, error) {
	s := l.server
	origin, _, err := object.OriginOf(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	member, err := object.BackupMemberOf(s.Cfg.Consensus.Store(), namespace, name)
	if err != nil {
		return nil, err
	}

	q := &claimQuery{
		namespace: namespace, name: name, cluster: s.Cfg.Cluster.ID, ancestors: origin.RestoredFrom(namespace),
		admin: s.Allowed(ctx, authz.Action("list", authz.APIGroup, authz.ResourceBackupSchedules)),
	}
	if member != nil {
		q.last = member.Status.ClusterID
		q.lastDamaged = member.Status.ClusterDamagedData
		q.lastIntact = member.Status.ClusterLocation.ID
	}
	return q, nil
}

// schedulesOf returns the schedules that back up a namespace, including paused ones.
func (l *ClaimLister) schedulesOf(namespace string) ([]*cluster.BackupSchedule, error) {
	var schedules []*cluster.BackupSchedule
	for _, row := range l.server.Cfg.Consensus.Store().List(cluster.KindBackupSchedule, "", "") {
		b, err := object.Decode[cluster.BackupSchedule](row)
		if err != nil {
			return nil, err
		}
		if b.Spec.Namespace == "" || b.Spec.Namespace == namespace {
			schedules = append(schedules, b)
		}
	}
	return schedules, nil
}

func (q *claimQuery) describeFailure(b *cluster.BackupSchedule, err error) string {
	if !q.admin {
		return "the backups of a cluster backup schedule cannot be listed; an administrator can see why"
	}
	return fmt.Sprintf("the backups of schedule %s cannot be listed: %v", b.Name, err)
}

// describe returns nil if a backup in the destination of a schedule is unrelated to the claim.
func (q *claimQuery) describe(listed *clusterbackup.Listed, b *cluster.BackupSchedule) *skeinv1.ClaimClusterBackup {
	r := listed.Record
	if r == nil || r.DataOnly || r.Namespace != "" && r.Namespace != q.namespace {
		return nil
	}
	if r.Cluster != q.cluster && !slices.Contains(q.ancestors, r.Cluster) && r.ID != q.last {
		return nil // another cluster's claim may have the same name
	}

	claim := r.HashClaim(q.namespace + "/" + q.name)
	info := &skeinv1.ClaimClusterBackup{
		Id: r.ID, TimeUnixMs: r.Time.UnixMilli(), Inherited: r.Cluster != q.cluster,
		Missing: slices.Contains(r.Missing, claim), Unfrozen: slices.Contains(r.Unfrozen, claim),
		DamagedData: r.HasDamagedData(q.namespace + "/" + q.name),
	}
	isVolumes := func(f clusterbackup.File) bool { return strings.HasPrefix(f.Name, string(clusterbackup.Volumes)+"-") }
	switch {
	case info.GetMissing(), slices.Contains(r.Claims, claim):
	case r.Claims == nil && slices.ContainsFunc(r.Files, isVolumes):
		info.Uncertain = r.ID != q.last
	default:
		return nil
	}

	if listed.Err != nil {
		info.Problem = "a file is missing or damaged"
	}
	if q.admin {
		info.Destination = b.Spec.Destination
		if damaged := (*clusterbackup.DamagedError)(nil); errors.As(listed.Err, &damaged) {
			info.Problem = damaged.Reason
		}
	}
	return info
}
