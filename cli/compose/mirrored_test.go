package compose

import (
	"fmt"
	"strings"
	"testing"
)

func TestMirroredVolume(t *testing.T) {
	t.Parallel()
	existing := func(class string, mirrored bool) Stored {
		return Stored{Claims: []StoredClaim{{Name: "data", Annotations: map[string]string{SourceAnnotation: "volume:data"}, Class: class, Mirrored: mirrored}}}
	}
	for _, tt := range []struct {
		volume        string
		stored        Stored
		want, warning string // want is the class and size, or part of an error
	}{
		{volume: "{}", want: "<nil> 10Gi"},
		{volume: "{x-skein: {mirrored: true}}", want: "mirrored 10Gi"},
		{volume: "{x-skein: {mirrored: true, size: 5G}}", want: "mirrored 5Gi"},
		{volume: "{x-skein: {mirrored: false, size: 512m}}", want: "<nil> 512Mi"},
		{volume: "{x-skein: {mirrored: true}}", stored: existing("mirrored", true), want: "mirrored 10Gi"},
		{volume: "{x-skein: {mirrored: true}}", stored: existing("", true), want: "<nil> 10Gi"},
		{volume: "{x-skein: {mirrored: true}}", stored: existing("", false), want: "<nil> 10Gi", warning: "skein volume mirror data -n shop"},
		{volume: "{x-skein: {mirror: true}}", want: `unknown option "mirror"`},
		{volume: "{x-skein: {mirrored: 2}}", want: "must be true or false"},
		{volume: "{x-skein: {size: large}}", want: "invalid size"},
		{volume: "{x-skein: mirrored}", want: "must be a mapping"},
		{volume: "{driver_opts: {type: tmpfs}, x-skein: {mirrored: true}}", want: "x-skein does not apply"},
	} {
		m, err := convertStored(t, "services: {db: {image: db, volumes: [data:/data]}}\nvolumes: {data: "+tt.volume+"}\n", tt.stored)
		if err != nil {
			if !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: got error %v, want %q", tt.volume, err, tt.want)
			}
			continue
		}
		got := ""
		for _, o := range m.Objects {
			if spec := nestedObject(o.Fields, "spec"); o.Fields["kind"] == "PersistentVolumeClaim" {
				got = fmt.Sprintf("%v %v", spec["storageClassName"], nestedObject(spec, "resources", "requests")["storage"])
			}
		}
		warnings := formatNotes("", m.Warnings)
		if got != tt.want || !strings.Contains(warnings, tt.warning) || tt.warning == "" && warnings != "" {
			t.Errorf("%s with %+v: got %q and warnings %q, want %q and %q", tt.volume, tt.stored, got, warnings, tt.want, tt.warning)
		}
	}
}
