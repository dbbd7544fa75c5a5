package storage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const (
	// defaultOverdue is the age at which a replica is reported as stale. By default, replicas are
	// updated every five minutes, or at least every 30 minutes if the Pod has a slow before-copy
	// command.
	defaultOverdue = 45 * time.Minute
	// A replica with a sync interval is stale after overdueIntervals. minOverdue leaves time for the
	// transfer itself, and for a restart of an agent.
	overdueIntervals = 3
	minOverdue       = 2 * time.Minute
)

// ReplicaStatus describes the replicas of a claim's volume.
type ReplicaStatus struct {
	Claim    string // NAMESPACE/NAME
	Desired  int
	Replicas []VolumeReplica // newest first
	// Interval is the sync interval, or 0 for the default. ReplicaStatusOf sets it to that of the
	// claim, but another claim of the consistency group may override it.
	Interval time.Duration
}

// overdue returns the age at which a replica is stale.
func (s *ReplicaStatus) overdue() time.Duration {
	if s.Interval == 0 {
		return defaultOverdue
	}
	return max(overdueIntervals*s.Interval, minOverdue)
}

// ReplicaStatusOf returns the replica status of a claim's volume, or nil if skein does not
// replicate the volume.
func ReplicaStatusOf(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume, s *VolumeState) *ReplicaStatus {
	if !IsManaged(v) || VolumeNode(v) == "" || OwnershipOf(v).Mirrored {
		return nil
	}
	replicas := slices.Clone(s.Replicas)
	slices.SortStableFunc(replicas, func(a, b VolumeReplica) int { return b.At.Compare(a.At) })
	return &ReplicaStatus{Claim: c.Namespace + "/" + c.Name, Desired: DesiredReplicas(c), Replicas: replicas, Interval: SyncInterval(c)}
}

// Problem describes what is wrong with the replicas, or returns "". others is the number of other
// nodes. A single-node cluster has no replica problems, because the user could not fix them.
func (s *ReplicaStatus) Problem(others int, now time.Time) string {
	if s.Desired == 0 || others == 0 {
		return ""
	}
	if len(s.Replicas) == 0 {
		return "no other node can hold a replica"
	}
	why := ""
	for _, c := range s.Replicas {
		why = cmp.Or(why, c.Problem)
	}
	switch at := s.Replicas[0].At; {
	case at.IsZero():
		return why // the initial replication may take a while
	case now.Sub(at) < s.overdue() && !s.Replicas[0].Full: // other failures often end with the next attempt
		return ""
	case why == "":
		return "the newest replica is " + replicaAge(at, now) + " old"
	default:
		return "the newest replica is " + replicaAge(at, now) + " old: " + why
	}
}

func replicaAge(at, now time.Time) string { return duration.HumanDuration(max(0, now.Sub(at))) }

// maxListedClaims is the number of claims that ReplicaProblems lists by name.
const maxListedClaims = 3

// ReplicaProblems returns one sentence that lists the claims without a recent replica and why, or
// "" if there are none.
func ReplicaProblems(all []*ReplicaStatus, others int, now time.Time) string {
	var stale []string
	for _, s := range all {
		if why := s.Problem(others, now); why != "" {
			stale = append(stale, s.Claim+" ("+why+")")
		}
	}
	if len(stale) == 0 {
		return ""
	}
	slices.Sort(stale)
	more := ""
	if n := len(stale) - maxListedClaims; n > 0 {
		stale = stale[:maxListedClaims]
		more = fmt.Sprintf(" and %d more", n)
	}
	return "no recent replica of persistentvolumeclaim " + strings.Join(stale, ", ") + more
}

// ReplicaLines returns a short description of each replica.
func ReplicaLines(replicas []VolumeReplica, now time.Time) []string {
	out := make([]string, len(replicas))
	for i, c := range replicas {
		out[i] = c.Node + ": not replicated yet"
		if !c.At.IsZero() {
			out[i] = fmt.Sprintf("%s: %s old, %s in %s", c.Node, replicaAge(c.At, now), bytesize.Decimal(c.Bytes), kind.Count(int(c.Files), "file"))
		}
		if c.Problem != "" {
			out[i] += "; " + c.Problem
		}
	}
	return out
}

// explainReplicas describes the replicas of a claim's volume.
func explainReplicas(e *kind.Explanation, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume, facts kind.Facts) {
	if OwnershipOf(v).Mirrored {
		return // package diagnose describes the copies, because it has the nodes' reports
	}
	s := &VolumeState{}
	for _, obj := range facts.All("VolumeState") {
		if stored, ok := obj.(*VolumeState); ok && stored.Name == v.Name && stored.VolumeUID == v.UID {
			s = stored
		}
	}
	if s.FailoverProblem != "" {
		e.Add("failover", e.Now, "The volume cannot fail over: "+s.FailoverProblem+".")
	}
	switch state := ReplicaStatusOf(c, v, s); {
	case state == nil:
		e.Add("copies", e.Now, "The volume has no replica: skein only replicates volumes that it provisions.")
	case state.Desired == 0:
		e.Add("copies", e.Now, "The volume has no replica: the annotation "+AnnotationCopies+" is 0.")
	case len(state.Replicas) == 0:
		e.Add("copies", e.Now, "The volume has no replica: no other node can hold one.")
	default:
		e.Add("copies", e.Now, "Replicas on other nodes", ReplicaLines(state.Replicas, e.Now)...)
	}
}
