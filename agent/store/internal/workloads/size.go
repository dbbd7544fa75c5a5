package workloads

import (
	"encoding/json"
	"fmt"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// Limits on the size of a spec as JSON, in bytes.
const (
	// maxWorkloadSpec is small enough for the transaction that starts a workload. That transaction
	// writes the template three times: in the workload, a Revision and a Pod.
	maxWorkloadSpec = consensus.MaxTxnBytes * 5 / 16
	// safeWorkloadSpec is small enough for every transaction of an update. Such a transaction can
	// write the template seven times: in the workload, three Revisions and three Pods.
	safeWorkloadSpec = consensus.MaxTxnBytes / 8
	// maxPodSpec leaves room for the status, and for other Pods in the same transaction.
	maxPodSpec = consensus.MaxTxnBytes / 2
)

// CheckSize rejects a workload that is too large to start. before is nil for a new object. An
// oversized workload from an earlier release can still be changed if its template does not grow.
func CheckSize(obj object.Object, before *state.Row) error {
	template, ok := object.PodTemplateOf(obj)
	if !ok {
		return nil
	}
	kind := object.KindOf(obj)
	limit := maxWorkloadSpec
	if template.Path == "" {
		limit = maxPodSpec
	}
	spec, err := json.Marshal(kind.Spec(obj))
	if err != nil || len(spec) <= limit {
		return err
	}
	if before != nil {
		if grows, err := templateGrows(template, before); err != nil || !grows {
			return err
		}
	}
	return reject.WithField("spec", reject.Errorf(reject.Invalid, "move large values into a ConfigMap or Secret and mount it",
		"%s %q is too large: its spec is %d KiB as JSON, and the limit is %d KiB; nothing was changed",
		kind.Singular, obj.GetName(), (len(spec)+1023)>>10, limit>>10))
}

// WarnLargeSpec calls warnSize for a changed workload.
func (ru *Rules) WarnLargeSpec(set *request.Set, i int) ([]string, error) {
	if set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	return warnSize(set.Out.Objects[i]), nil
}

// warnSize warns about a workload that can start, but may be too large to update.
func warnSize(obj object.Object) []string {
	if template, ok := object.PodTemplateOf(obj); !ok || template.Path == "" {
		return nil
	}
	kind := object.KindOf(obj)
	spec, err := json.Marshal(kind.Spec(obj))
	if err != nil || len(spec) <= safeWorkloadSpec {
		return nil
	}
	return []string{fmt.Sprintf("%s/%s: its spec is %d KiB as JSON, and an update might not complete if the spec exceeds %d KiB; move large values into a ConfigMap or Secret",
		kind.Singular, obj.GetName(), (len(spec)+1023)>>10, safeWorkloadSpec>>10)}
}

func templateGrows(next object.PodTemplate, before *state.Row) (bool, error) {
	old, err := object.DecodeAny(before)
	if err != nil {
		return false, err
	}
	object.Default(old)
	previous, _ := object.PodTemplateOf(old)
	size := func(t object.PodTemplate) int { return t.Meta.Size() + t.Spec.Size() }
	return size(next) > size(previous), nil
}
