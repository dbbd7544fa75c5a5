package store

import (
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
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

// maxRow limits a stored object, in bytes of JSON. It is etcd's default limit in Kubernetes.
const maxRow = 3 << 19

// checkRowSize rejects an operation that stores an oversized object. kubectl's copy of the object
// does not count, because it would halve the limit. ConfigMaps and Secrets only have to fit into
// a transaction: their data is limited separately, and its encoding may be much larger.
//
// Earlier releases stored larger objects, so the limit applies only if the object grows. Their
// manifests must keep working, so skein's own API applies it only to custom objects and definitions.
func checkRowSize(w *write, op *logv1.Op) error {
	size := len(op.GetPut().GetBody())
	if size <= maxRow || !w.by.LimitSize && !isExtension(w.kind.Name) || w.before != nil && size <= len(w.before.Body) {
		return nil
	}
	counted := size
	limit := maxRow
	if w.kind.Name == object.KindConfigMap || w.kind.Name == object.KindSecret {
		limit = consensus.MaxTxnBytes * 7 / 8
	} else {
		copied, err := json.Marshal(w.stored.GetAnnotations()[corev1.LastAppliedConfigAnnotation])
		if err != nil {
			return err
		}
		counted -= len(copied)
	}
	if counted <= limit {
		return nil
	}
	return errorf(TooLarge, "split it into several objects", "%s is too large: it is %d KiB as JSON, and the limit is %d KiB%s",
		describeKey(object.KeyOf(w.next)), (counted+1023)>>10, limit>>10, nothingChanged)
}

// checkSize rejects a workload that is too large to start. before is nil for a new object. An
// oversized workload from an earlier release can still be changed if its template does not grow.
func checkSize(obj object.Object, before *state.Row) error {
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
	return withField("spec", errorf(Invalid, "move large values into a ConfigMap or Secret and mount it",
		"%s %q is too large: its spec is %d KiB as JSON, and the limit is %d KiB; nothing was changed",
		kind.Singular, obj.GetName(), (len(spec)+1023)>>10, limit>>10))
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
