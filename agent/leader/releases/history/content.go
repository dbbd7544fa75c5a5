package history

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// Capture records the project's objects as those of a release. A release whose objects are too
// large, or that has no workloads, keeps the Content that it has.
func (c *Catalog) Capture(h *Copy, r *release.Release, live plan.Objects) error {
	if len(live.Workloads()) == 0 {
		return nil
	}
	r.Fingerprint = plan.Fingerprint(live)
	r.Images = plan.ListImages(live)

	size, err := c.PutContent(h, r.Number, withoutUnusedValues(c.asRunning(h, live)))
	r.ContentSize = cmp.Or(size, r.ContentSize)
	return err
}

// withoutUnusedValues omits the Secrets with values of variables that no workload uses. They outlive their
// releases by an hour, so frequent releases would each store those of many others.
func withoutUnusedValues(list plan.Objects) plan.Objects {
	var used []release.Ref
	for _, workload := range list.Workloads() {
		used = append(used, plan.ConfigOf(workload)...)
	}

	return slices.DeleteFunc(slices.Clone(list), func(obj object.Object) bool {
		hasValues := obj.GetLabels()[release.LabelEnv] != "" && !plan.IsRecord(obj)
		return hasValues && !slices.Contains(used, plan.RefOf(obj))
	})
}

// PutContent adds the write of a release's objects to h. See PutSealed for the result.
func (c *Catalog) PutContent(h *Copy, number int64, list plan.Objects) (size int, _ error) {
	data, err := encodeObjects(list)
	if err != nil {
		return 0, err
	}
	return c.PutSealed(h, h.ContentName(number), data)
}

func encodeObjects(list plan.Objects) ([]byte, error) {
	var bodies []json.RawMessage
	for _, obj := range list {
		obj = object.KindOf(obj).Shallow(obj)
		obj.SetManagedFields(nil) // an undo makes "skein apply" the manager
		encoded, err := object.EncodePlaintext(obj)
		if err != nil {
			return nil, err
		}
		bodies = append(bodies, encoded.GetBody())
	}

	return json.Marshal(bodies)
}

// ReadContent returns the objects of a release.
func (c *Catalog) ReadContent(h *Copy, number int64) (plan.Objects, error) {
	return ReadObjects(c.term.Store, c.term.Sealer, h.History, number)
}

// ReadObjects is like Catalog.ReadContent for callers outside the leader.
func ReadObjects(rows object.Getter, sealer object.Sealer, h *release.History, number int64) (plan.Objects, error) {
	data, err := unseal(rows, sealer, h.Namespace, h.ContentName(number))
	if errors.Is(err, errNoContent) {
		return nil, Refuse("apply the Compose file of that release instead", "the objects of %s were not kept", h.Label(number))
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", h.Label(number), err)
	}

	list, err := decodeObjects(data)
	if err != nil {
		return nil, fmt.Errorf("decode %s: %w", h.Label(number), err)
	}

	// The data of a bind mount may have moved since the release.
	placed, err := object.PlacementOf(rows, h.Namespace)
	for _, workload := range list.Workloads() {
		template, _ := object.PodTemplateOf(workload)
		placed.Apply(template)
	}
	if placed == nil || len(placed.Status.Uploads) == 0 {
		return list, err
	}
	return withCurrentUploads(rows, sealer, list)
}

func decodeObjects(data []byte) (plan.Objects, error) {
	var bodies []json.RawMessage
	if err := json.Unmarshal(data, &bodies); err != nil {
		return nil, err
	}

	var list plan.Objects
	for _, body := range bodies {
		var meta metav1.TypeMeta
		if err := json.Unmarshal(body, &meta); err != nil {
			return nil, err
		}
		obj, err := object.DecodeAny(&state.Row{Key: state.Key{Kind: meta.Kind}, Body: body})
		if err != nil {
			return nil, err
		}
		list = append(list, obj)
	}
	return list, nil
}
