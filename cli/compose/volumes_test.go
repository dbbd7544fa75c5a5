package compose

import (
	"strings"
	"testing"
)

func TestClaimSize(t *testing.T) {
	for size, want := range map[string]struct{ storage, annotation string }{
		"":     {"10Gi", "10Gi"},
		"10G":  {"10Gi", "none"},
		"512m": {"512Mi", "none"},
		"1GiB": {"1Gi", "none"},
		"2 gb": {"2Gi", "none"},
	} {
		volume := "{}"
		if size != "" {
			volume = "{driver_opts: {size: " + size + "}}"
		}
		objects := convertObjects(t, map[string]string{
			"compose.yaml": "services: {db: {image: db, volumes: [data:/data]}}\nvolumes: {data: " + volume + "}\n",
		})
		claim := objects["PersistentVolumeClaim/data"]
		for path, want := range map[string]string{
			"spec resources requests storage":               want.storage,
			"metadata annotations " + defaultSizeAnnotation: want.annotation,
		} {
			var got any = claim
			for key := range strings.FieldsSeq(path) {
				parent, _ := got.(object)
				got = parent[key]
			}
			if got != want {
				t.Errorf("size %q: %s = %v, want %s", size, path, got, want)
			}
		}
	}
}
