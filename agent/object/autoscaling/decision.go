package autoscaling

import (
	"time"

	"github.com/skein-dev/skein/agent/object/kind"
)

// AnnotationScaled holds a HorizontalPodAutoscaler's recent decisions. See [Decision].
const AnnotationScaled = "skein.dev/scaled"

const (
	maxDecisions   = 10  // number of decisions kept
	maxReasonBytes = 200 // size limit of a decision's reason, in bytes
)

// A Decision is one scaling action of an autoscaler.
type Decision struct {
	At   time.Time `json:"at"`
	From int32     `json:"from"` // replicas
	To   int32     `json:"to"`
	Why  string    `json:"why"` // the metrics that caused it
}

// RecordDecision appends a decision to an autoscaler's history and drops the oldest ones.
func RecordDecision(obj kind.Object, s Decision) {
	s.Why = kind.ClipTo(kind.OneLine(s.Why), maxReasonBytes)
	all := append(Decisions(obj), s)
	kind.SetJSONAnnotation(obj, AnnotationScaled, all[max(0, len(all)-maxDecisions):])
}

// Decisions returns an autoscaler's recent decisions, oldest first.
func Decisions(obj kind.Object) []Decision {
	if all := kind.JSONAnnotation[[]Decision](obj, AnnotationScaled); all != nil {
		return *all
	}
	return nil
}
