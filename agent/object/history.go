package object

import (
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
	placement "github.com/skein-dev/skein/agent/scheduling"
)

// What the cluster remembers of an object, and a node of its Pods, see package kind.
type (
	Placed      = kind.Placed
	Scored      = kind.Scored
	ReplacedPod = kind.ReplacedPod
	WasLost     = kind.WasLost
	Record      = kind.Record
	Run         = kind.Run
	Next        = kind.Next
	Fetched     = kind.Fetched
)

// The annotations that have it.
const (
	AnnotationPlaced      = kind.AnnotationPlaced
	AnnotationReplacedPod = kind.AnnotationReplacedPod
	AnnotationWasLost     = kind.AnnotationWasLost
	AnnotationRebooted    = kind.AnnotationRebooted
)

// IsHistoryAnnotation tells whether an annotation is one of those.
func IsHistoryAnnotation(key string) bool {
	return key == AnnotationPlaced || key == AnnotationReplacedPod || key == AnnotationWasLost || key == AnnotationRebooted || key == apps.AnnotationReapplied || key == AnnotationImages || key == autoscaling.AnnotationScaled || key == batch.AnnotationCronRecord
}

const (
	maxPlaced   = 300 // bytes of that annotation
	maxEvidence = 500 // bytes of what speaks for a verdict
)

// NotePlaced writes into a Pod why its node was chosen.
func NotePlaced(obj Object, c placement.Choice) {
	if c.Survey == nil {
		return
	}
	p := Placed{Nodes: c.Survey.Nodes, By: c.Decided()}
	for _, r := range c.Survey.Refused {
		if p.Refused == nil {
			p.Refused = map[string]int{}
		}
		p.Refused[r.Filter.String()] = r.Nodes
	}
	for i := range c.Best {
		if s := &c.Best[i]; s.Node != "" {
			p.Best = append(p.Best, Scored{
				Node: s.Node, Against: s.Against, Zone: int(s.Zone), Same: int(s.Same), Full: int(s.Full) * 100 / 4095, Load: int(s.Load), Miss: s.MiB(),
			})
		}
	}
	for len(p.Best) > 1 && len(kind.NoteText(p)) > maxPlaced {
		p.Best = p.Best[:len(p.Best)-1]
	}
	if len(kind.NoteText(p)) > maxPlaced {
		p.Refused = nil
	}
	kind.Note(obj, AnnotationPlaced, p)
}

// NoteReplacedPod writes into a Pod which one it replaces.
func NoteReplacedPod(obj Object, i ReplacedPod) {
	i.Why = kind.ClipTo(kind.OneLine(i.Why), maxEvidence)
	kind.Note(obj, AnnotationReplacedPod, i)
}

// NoteWasLost writes into a Node that it was away, and why.
func NoteWasLost(obj Object, l WasLost) {
	l.Why = kind.ClipTo(kind.OneLine(l.Why), maxEvidence)
	kind.Note(obj, AnnotationWasLost, l)
}

// Replaces returns the Pod that a Pod replaces, nil if that is not known.
func Replaces(pod Object) *ReplacedPod { return kind.Replaces(pod) }

// Noted reads what the cluster remembers of an object, nil if nothing.
func Noted[T any](obj Object, key string) *T { return kind.Noted[T](obj, key) }
