package core

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ConfigMapKind describes ConfigMaps.
func ConfigMapKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ConfigMap", APIVersion: "v1", Short: "cm", Namespaced: true, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: "Selectable Default Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: configMapRules,
	}, kind.Parts[corev1.ConfigMap]{Columns: configMapColumns, Validate: validateConfigMap, Immutable: immutableConfigMap})
}

// maxData is the maximum total size in bytes of the values in a ConfigMap or Secret, as in
// Kubernetes.
const maxData = 1 << 20

var configMapRules = []schema.Rule{schema.Accept("data", "binaryData", "immutable")}

func validateConfigMap(p *schema.Problems, c *corev1.ConfigMap) {
	var size dataSize
	for _, k := range slices.Sorted(maps.Keys(c.Data)) {
		validateDataKey(p, "data", k)
		size.add(k, len(c.Data[k]))
	}
	for _, k := range slices.Sorted(maps.Keys(c.BinaryData)) {
		validateDataKey(p, "binaryData", k)
		size.add(k, len(c.BinaryData[k]))
		if _, dup := c.Data[k]; dup {
			p.Add(schema.Keyed("binaryData", k), "duplicates a key in data")
		}
	}
	size.validate(p, splitHint)
}

func validateDataKey(p *schema.Problems, path, key string) {
	p.Each(schema.Keyed(path, key), key, validation.IsConfigMapKey(key))
}

const splitHint = "split the data into several objects, or put large files into the image"

// dataSize adds up the values of a ConfigMap or Secret.
type dataSize struct {
	total, largest int
	largestKey     string
}

func (d *dataSize) add(key string, size int) {
	d.total += size
	if size > d.largest {
		d.largest = size
		d.largestKey = key
	}
}

func (d *dataSize) validate(p *schema.Problems, hint string) {
	if d.total > maxData {
		p.Hint("data", hint, "total size exceeds %d MiB: it is %d bytes, and the largest key, %q, has %d bytes",
			maxData>>20, d.total, schema.Clip(d.largestKey), d.largest)
	}
}

// immutableData rejects changes to an object that is marked immutable.
func immutableData(p *schema.Problems, old, next *bool, same bool) {
	if old == nil || !*old {
		return
	}
	const hint = "create an object with a new name and reference it in the Pods, or delete this object first"
	if next == nil || !*next {
		p.Hint("immutable", hint, "cannot be unset")
	}
	if !same {
		p.Hint("data", hint, "cannot be changed while immutable is set")
	}
}

func immutableConfigMap(next, old *corev1.ConfigMap, p *schema.Problems) {
	immutableData(p, old.Immutable, next.Immutable, schema.SameJSON(next.Data, old.Data) && schema.SameJSON(next.BinaryData, old.BinaryData))
}

var configMapColumns = []kind.ColumnOf[corev1.ConfigMap]{
	kind.NameColumn[corev1.ConfigMap](),
	{Name: "Data", Type: kind.Integer, Cell: func(c *corev1.ConfigMap, _ *kind.TableOptions) string {
		return kind.Itoa(int32(len(c.Data) + len(c.BinaryData)))
	}},
	kind.AgeColumn[corev1.ConfigMap](),
}
