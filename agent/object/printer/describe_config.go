package printer

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// maxShown limits how much of each ConfigMap value is shown.
const maxShown = 2000

func (d *description) configMap(c *corev1.ConfigMap) {
	if c.Immutable != nil && *c.Immutable {
		d.put("Immutable", "yes")
	}
	d.title("Data")
	for _, k := range slices.Sorted(maps.Keys(c.Data)) {
		d.title(k)
		for line := range strings.Lines(kind.ClipTo(c.Data[k], maxShown)) {
			d.line("%s", sanitize(strings.TrimRight(line, "\r\n")))
		}
		d.end()
	}
	for _, k := range slices.Sorted(maps.Keys(c.BinaryData)) {
		d.line("%s: %d bytes", k, len(c.BinaryData[k]))
	}
	d.end()
}

// sanitize replaces control characters, which a terminal might interpret.
func sanitize(s string) string {
	return strings.Map(func(r rune) rune {
		if r != '\t' && (r < ' ' || r >= 0x7f && r < 0xa0) {
			return '\uFFFD'
		}
		return r
	}, s)
}

// secret prints the keys of a Secret and the sizes of their values. It never prints a value. The
// values in s are still encrypted.
func (d *description) secret(s *corev1.Secret) {
	d.put("Type", string(s.Type))
	if s.Immutable != nil && *s.Immutable {
		d.put("Immutable", "yes")
	}
	d.title("Data")
	for _, k := range slices.Sorted(maps.Keys(s.Data)) {
		d.line("%s: %d bytes", k, object.PlaintextSize(s.Data[k]))
	}
	d.end()
}
