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
		Name: "ConfigMap", APIVersion: "v1", Short: "cm", Namespaced: true, Manifest: true, Since: kind.FormatReleased,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: "Selectable Default Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: configMapRules,
	}, kind.Parts[corev1.ConfigMap]{Columns: configMapColumns, Validate: validateConfigMap, Immutable: immutableConfigMap})
}

// maxData is the maximum total size in bytes of the keys and values in a ConfigMap or Secret, as in
// Kubernetes.
const maxData = 1 << 20

// lastApplied is the annotation in which kubectl stores the whole manifest, including a Secret's
// plaintext values.
const lastApplied = "kubectl.kubernetes.io/last-applied-configuration"

var configMapRules = []schema.Rule{schema.Accept("data", "binaryData", "immutable")}

func validateConfigMap(p *schema.Problems, c *corev1.ConfigMap) {
	total := 0
	for _, k := range slices.Sorted(maps.Keys(c.Data)) {
		validateDataKey(p, "data", k)
		total += len(k) + len(c.Data[k])
	}
	for _, k := range slices.Sorted(maps.Keys(c.BinaryData)) {
		validateDataKey(p, "binaryData", k)
		total += len(k) + len(c.BinaryData[k])
		if _, dup := c.Data[k]; dup {
			p.Add(schema.Keyed("binaryData", k), "duplicates a key in data")
		}
	}
	validateDataSize(p, total)
}

func validateDataKey(p *schema.Problems, path, key string) {
	p.Each(schema.Keyed(path, key), key, validation.IsConfigMapKey(key))
}

func validateDataSize(p *schema.Problems, total int) {
	if total > maxData {
		p.Add("data", "total size exceeds %d MiB", maxData>>20)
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
	{Name: "NAME", Cell: func(c *corev1.ConfigMap, _ *kind.TableOptions) string { return c.Name }},
	{Name: "DATA", Cell: func(c *corev1.ConfigMap, _ *kind.TableOptions) string {
		return kind.Itoa(int32(len(c.Data) + len(c.BinaryData))) //nolint:gosec // bounded by maxData
	}},
	{Name: kind.ColumnAge, Cell: func(c *corev1.ConfigMap, _ *kind.TableOptions) string { return kind.Stamp(c.CreationTimestamp.Time) }},
}
