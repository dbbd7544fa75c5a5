package object

import (
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
	placement "github.com/skein-dev/skein/agent/scheduling"
)

// History that the cluster records for objects, and that nodes record for Pods. See package kind.
type (
	Placement   = kind.Placement
	NodeScore   = kind.NodeScore
	ReplacedPod = kind.ReplacedPod
	NodeLoss    = kind.NodeLoss
	Record      = kind.Record
	Run         = kind.Run
	Next        = kind.Next
	ImagePull   = kind.ImagePull
)

// Annotations that store the history.
const (
	AnnotationPlaced      = kind.AnnotationPlaced
	AnnotationReplacedPod = kind.AnnotationReplacedPod
	AnnotationWasLost     = kind.AnnotationWasLost
	AnnotationRebooted    = kind.AnnotationRebooted
)

// IsHistoryAnnotation reports whether key is an annotation in which the cluster records history.
func IsHistoryAnnotation(key string) bool {
	return key == AnnotationPlaced || key == AnnotationReplacedPod || key == AnnotationWasLost || key == AnnotationRebooted || key == kind.AnnotationLogRepair || key == apps.AnnotationReapplied || key == AnnotationImages || key == autoscaling.AnnotationScaled || key == batch.AnnotationCronRecord
}

const (
	maxPlacementBytes = 300 // size limit of AnnotationPlaced, in bytes
	maxReasonBytes    = 500 // size limit of a recorded reason, in bytes
)

// RecordPlacement annotates a Pod with the reasons that its node was chosen.
func RecordPlacement(obj Object, c placement.Choice) {
	if c.Survey == nil {
		return
	}
	p := Placement{Nodes: c.Survey.Nodes, By: c.Decided()}
	for _, r := range c.Survey.Refused {
		if p.Refused == nil {
			p.Refused = map[string]int{}
		}
		p.Refused[r.Filter.String()] = r.Nodes
	}
	for i := range c.Best {
		if s := &c.Best[i]; s.Node != "" {
			p.Best = append(p.Best, NodeScore{
				Node: s.Node, Against: s.Penalty, Zone: int(s.Zone), Same: int(s.Same), Full: int(s.Full) * 100 / 4095, Load: int(s.Load), Miss: s.MiB(),
			})
		}
	}
	for len(p.Best) > 1 && len(kind.EncodeAnnotation(p)) > maxPlacementBytes {
		p.Best = p.Best[:len(p.Best)-1]
	}
	if len(kind.EncodeAnnotation(p)) > maxPlacementBytes {
		p.Refused = nil
	}
	kind.SetJSONAnnotation(obj, AnnotationPlaced, p)
}

// RecordReplacedPod annotates a Pod with the Pod that it replaces.
func RecordReplacedPod(obj Object, i ReplacedPod) {
	i.Why = kind.ClipTo(kind.OneLine(i.Why), maxReasonBytes)
	kind.SetJSONAnnotation(obj, AnnotationReplacedPod, i)
}

// RecordNodeLoss annotates a Node with when and why it was lost.
func RecordNodeLoss(obj Object, l NodeLoss) {
	l.Why = kind.ClipTo(kind.OneLine(l.Why), maxReasonBytes)
	kind.SetJSONAnnotation(obj, AnnotationWasLost, l)
}

// Replaces returns the Pod that pod replaces, or nil if unknown.
func Replaces(pod Object) *ReplacedPod { return kind.Replaces(pod) }

// JSONAnnotation decodes the annotation of obj with the given key as JSON. It returns nil if the
// annotation is absent or invalid.
func JSONAnnotation[T any](obj Object, key string) *T { return kind.JSONAnnotation[T](obj, key) }
