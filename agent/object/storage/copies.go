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
	"github.com/skein-dev/skein/internal/bytesize"
)

// copyOverdue is how old a copy gets until people are told. One is made every five minutes, of a
// volume whose Pod has a slow command before it every half an hour at the least.
const copyOverdue = 45 * time.Minute

// A CopyState is how the copies of a claim's data are.
type CopyState struct {
	Claim  string // NAMESPACE/NAME
	Wanted int
	Copies []VolumeCopy // the newest first
}

// CopyStateOf reads how the copies of a claim's volume are; nil where skein keeps none.
func CopyStateOf(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume, s *VolumeState) *CopyState {
	if !IsOwnVolume(v) || VolumeNode(v) == "" {
		return nil
	}
	copies := slices.Clone(s.Copies)
	slices.SortStableFunc(copies, func(a, b VolumeCopy) int { return b.At.Compare(a.At) })
	return &CopyState{Claim: c.Namespace + "/" + c.Name, Wanted: CopiesWanted(c), Copies: copies}
}

// Trouble says what is wrong with the copies, empty if nothing is. others is how many other nodes
// there are: on a single one nothing can be done about it.
func (s *CopyState) Trouble(others int, now time.Time) string {
	if s.Wanted == 0 || others == 0 {
		return ""
	}
	if len(s.Copies) == 0 {
		return "no other node can keep one now"
	}
	why := ""
	for _, c := range s.Copies {
		why = cmp.Or(why, c.Problem)
	}
	switch at := s.Copies[0].At; {
	case at.IsZero():
		return why // the first one may take a while
	case now.Sub(at) < copyOverdue:
		return ""
	case why == "":
		return "the last one is " + copyAge(at, now) + " old"
	default:
		return "the last one is " + copyAge(at, now) + " old: " + why
	}
}

func copyAge(at, now time.Time) string { return duration.HumanDuration(max(0, now.Sub(at))) }

// maxTroubles is how many claims one sentence names.
const maxTroubles = 3

// CopyTroubles says in one sentence which claims have no recent copy, and why; empty if all have.
func CopyTroubles(all []*CopyState, others int, now time.Time) string {
	var bad []string
	for _, s := range all {
		if why := s.Trouble(others, now); why != "" {
			bad = append(bad, s.Claim+" ("+why+")")
		}
	}
	if len(bad) == 0 {
		return ""
	}
	slices.Sort(bad)
	more := ""
	if n := len(bad) - maxTroubles; n > 0 {
		bad, more = bad[:maxTroubles], fmt.Sprintf(" and %d more", n)
	}
	return "no other node has a recent copy of the data of persistentvolumeclaim " + strings.Join(bad, ", ") + more
}

// CopyLines tells of each copy of a volume in a few words.
func CopyLines(copies []VolumeCopy, now time.Time) []string {
	out := make([]string, len(copies))
	for i, c := range copies {
		out[i] = c.Node + ": none yet"
		if !c.At.IsZero() {
			out[i] = fmt.Sprintf("%s: %s old, %s in %s", c.Node, copyAge(c.At, now), bytesize.Decimal(c.Bytes), kind.Count(int(c.Files), "file"))
		}
		if c.Problem != "" {
			out[i] += "; " + c.Problem
		}
	}
	return out
}

// explainCopies describes the replicas of a claim's volume.
func explainCopies(e *kind.Explanation, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume, from kind.Facts) {
	s := &VolumeState{}
	err := s.ReadAnnotations(v)
	for _, obj := range from.All("VolumeState") {
		if stored, ok := obj.(*VolumeState); ok && stored.Name == v.Name && stored.VolumeUID == v.UID {
			s, err = stored, nil
		}
	}
	if s.FailoverProblem != "" {
		e.Add("failover", e.Now, "It cannot fail over: "+s.FailoverProblem+".")
	}
	switch state := CopyStateOf(c, v, s); {
	case err != nil:
		e.Missing = err.Error()
	case state == nil:
		e.Add("copies", e.Now, "It has no copy: skein keeps copies of the volumes that it makes itself.")
	case state.Wanted == 0:
		e.Add("copies", e.Now, "It has no copy: its annotation "+AnnotationCopies+" says 0.")
	case len(state.Copies) == 0:
		e.Add("copies", e.Now, "It has no copy: there is no other node, or none takes one.")
	default:
		e.Add("copies", e.Now, "What other nodes have of it", CopyLines(state.Copies, e.Now)...)
	}
}
