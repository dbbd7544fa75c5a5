package manifest

import (
	"encoding/json"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// endSleep removes the mark of a sleeping Deployment if req sets its replica count. Setting it to
// zero changes no field, but turns the Deployment off.
func (p *patcher) endSleep(next object.Object, req *skeinv1.PatchRequest) {
	if next.GetAnnotations()[autoscaling.AnnotationAsleep] != "" && (!autoscaling.Asleep(next) || p.setsReplicas(req)) {
		delete(next.GetAnnotations(), autoscaling.AnnotationAsleep)
	}
}

// setsReplicas reports whether req would overwrite any replica count.
func (p *patcher) setsReplicas(req *skeinv1.PatchRequest) bool {
	const placeholder = json.Number("-1")
	var current map[string]any
	if object.DecodeMap(p.row.Body, &current) != nil {
		return false
	}
	spec, ok := current["spec"].(map[string]any)
	if !ok {
		return false
	}
	spec["replicas"] = placeholder
	trial := patcher{kind: p.kind, row: p.row}
	merged, err := trial.apply(current, req)
	spec, ok = merged["spec"].(map[string]any)
	text, _ := json.Marshal(spec["replicas"]) // it was just decoded
	return err == nil && ok && string(text) != placeholder.String()
}
