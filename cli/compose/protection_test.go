package compose

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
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
		{volume: "{}", stored: existing("mirrored", true), want: "<nil> 10Gi", warning: "skein volume mirror data -n shop --off"},
		{volume: "{}", stored: existing("", true), want: "<nil> 10Gi"},
		{volume: "{x-skein: {sync_interval: 30s}}", stored: existing("", true), want: "<nil> 10Gi", warning: "stays mirrored"},
		{volume: "{x-skein: {failover_after: never}}", stored: existing("mirrored-default", true), want: "<nil> 10Gi", warning: "stays mirrored"},
		{volume: "{x-skein: {mirrored: false}}", stored: existing("mirrored-default", true), want: "<nil> 10Gi", warning: "stays mirrored"},
		{volume: "{}", stored: existing("mirrored-default", true), want: "<nil> 10Gi"},
		{volume: "{x-skein: {mirrored: true}}", stored: existing("mirrored-default", true), want: "<nil> 10Gi"},
		{volume: "{x-skein: {size: 5G, replicas: 2, writers: one}}", stored: existing("mirrored-default", true), want: "<nil> 5Gi"},
		{volume: "{x-skein: {mirrored: false}}", stored: existing("mirrored-default", false), want: "<nil> 10Gi"},
		{volume: "{x-skein: {mirror: true}}", want: `unknown option "mirror"`},
		{volume: "{x-skein: {mirrored: 2}}", want: "must be true or false"},
		{volume: "{x-skein: {size: large}}", want: "invalid size"},
		{volume: "{x-skein: {size: 20}}", want: "is only 20 bytes"},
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
			spec := nestedObject(o.Fields, "spec")
			if o.Fields["kind"] == "PersistentVolumeClaim" {
				got = fmt.Sprintf("%v %v", spec["storageClassName"], nestedObject(spec, "resources", "requests")["storage"])
			}
		}
		warnings := formatNotes("", m.Warnings)
		if got != tt.want || !strings.Contains(warnings, tt.warning) || tt.warning == "" && warnings != "" {
			t.Errorf("%s with %+v: got %q and warnings %q, want %q and %q", tt.volume, tt.stored, got, warnings, tt.want, tt.warning)
		}
	}
}

// kindAnnotations returns the annotations that select the kind of the first claim's volume.
func kindAnnotations(m *Manifest) string {
	annotations := nestedObject(objectOfKind(m, "PersistentVolumeClaim"), "metadata", "annotations")
	var set []string
	for _, key := range []string{mirroredAnnotation, thinAnnotation} {
		if value, ok := annotations[key]; ok {
			set = append(set, fmt.Sprint(key, "=", value))
		}
	}
	return strings.Join(set, " ")
}

func TestKindIsChosenOnlyForNewClaims(t *testing.T) {
	t.Parallel()
	const (
		thin      = "skein.dev/thin=true"
		directory = "skein.dev/mirrored=false"
	)
	current := Stored{}
	deleted := Stored{Claims: []StoredClaim{{Name: "data", Deleted: true}}}
	existing := func(annotation string) Stored {
		annotations := map[string]string{SourceAnnotation: "volume:data"}
		if key, value, ok := strings.Cut(annotation, "="); ok {
			annotations[key] = value
		}
		return Stored{Claims: []StoredClaim{{Name: "data", Annotations: annotations}}}
	}

	for name, tt := range map[string]struct {
		volume string
		stored Stored
		want   string
	}{
		"no option":              {"{}", current, ""},
		"mirrored":               {"{x-skein: {mirrored: true}}", current, thin},
		"with a size":            {"{x-skein: {mirrored: true, size: 10G}}", current, ""},
		"with a driver's size":   {"{driver_opts: {size: 5G}, x-skein: {mirrored: true}}", current, ""},
		"not mirrored":           {"{x-skein: {mirrored: false}}", current, directory},
		"deleted claim":          {"{x-skein: {mirrored: false}}", deleted, directory},
		"older mirror":           {"{x-skein: {mirrored: true}}", existing(""), ""},
		"older directory":        {"{x-skein: {mirrored: false}}", existing(""), ""},
		"second apply, thin":     {"{x-skein: {mirrored: true}}", existing(thin), thin},
		"second apply, declined": {"{x-skein: {mirrored: false}}", existing(directory), directory},
		"option reversed":        {"{x-skein: {mirrored: true}}", existing(directory), ""},
	} {
		m, err := convertStored(t, "services: {db: {image: db, volumes: [data:/data]}}\nvolumes: {data: "+tt.volume+"}\n", tt.stored)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := kindAnnotations(m); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}

	for mirrored, want := range map[string]string{"true": "", "false": directory} {
		dir := writeProject(t, map[string]string{
			"compose.yaml": "services: {db: {image: db, volumes: [data:/data]}}\nvolumes: {data: {x-skein: {mirrored: " + mirrored + "}}}\n",
		})
		m, err := Convert(t.Context(), Options{Name: "shop", Files: []string{filepath.Join(dir, "compose.yaml")}})
		if err != nil {
			t.Fatal(err)
		}
		if got := kindAnnotations(m); got != want {
			t.Errorf("mirrored: %s without a cluster: got %q, want %q", mirrored, got, want)
		}
	}
}

// A claim that names a class, even an empty one, would not get the cluster's default.
func TestEveryMountWithDataGetsTheDefaultClass(t *testing.T) {
	t.Parallel()
	m, err := convertStored(t, `services:
  app: {image: keeps, volumes: [data:/data, /scratch, ./uploads:/uploads, ./state.json:/state.json]}
volumes: {data: }
`, Stored{}, "uploads/photo", "state.json")
	if err != nil {
		t.Fatal(err)
	}
	if len(m.Claims) != 5 {
		t.Errorf("got the claims %+v, want one for each mount and one for the image's VOLUME", m.Claims)
	}

	for _, o := range m.Objects {
		if o.Fields["kind"] != "PersistentVolumeClaim" {
			continue
		}
		if class, named := nestedObject(o.Fields, "spec")["storageClassName"]; named {
			t.Errorf("claim %s has the class %q", o.Name(), class)
		}
		for key := range nestedObject(o.Fields, "metadata", "annotations") {
			if strings.HasPrefix(key, "skein.dev/") {
				t.Errorf("claim %s has the setting %s", o.Name(), key)
			}
		}
	}
}

// objectOfKind returns the fields of the manifest's first object of a kind.
func objectOfKind(m *Manifest, kind string) object {
	for _, o := range m.Objects {
		if o.Fields["kind"] == kind {
			return o.Fields
		}
	}
	return nil
}

func TestProtectionOptions(t *testing.T) {
	t.Parallel()
	const services = "services: {db: {image: db, volumes: ['data:/data:ro']}}\n"
	plain, err := convertStored(t, services+"volumes: {data: }\n", Stored{})
	if err != nil {
		t.Fatal(err)
	}
	m, err := convertStored(t, services+`volumes:
  data:
    x-skein:
      replicas: 2
      sync_interval: 30s
      failover_after: 5m
      writers: one
      backup: {schedule: "@hourly", to: s3://b/p, keep: 7d, verify: "@daily"}
`, Stored{})
	if err != nil {
		t.Fatal(err)
	}
	claim := objectOfKind(m, "PersistentVolumeClaim")
	want := object{
		SourceAnnotation: "volume:data", defaultSizeAnnotation: claimSize,
		"skein.dev/copies": "2", "skein.dev/sync-interval": "30s", "skein.dev/on-node-loss": "copy-after=5m",
		"skein.dev/backup": "@hourly", "skein.dev/backup-to": "s3://b/p", "skein.dev/backup-secret": "volume-backup",
		"skein.dev/backup-keep": "7d", "skein.dev/backup-verify": "@daily",
	}
	if diff := cmp.Diff(want, nestedObject(claim, "metadata", "annotations")); diff != "" {
		t.Errorf("annotations (-want +got):\n%s", diff)
	}
	if got := fmt.Sprint(nestedObject(claim, "spec")["accessModes"]); got != "[ReadWriteOncePod]" {
		t.Errorf("accessModes = %s, want ReadWriteOncePod", got)
	}
	deployment := nestedObject(objectOfKind(m, "Deployment"), "spec")
	if got := nestedObject(deployment, "strategy")["type"]; got != "Recreate" {
		t.Errorf("strategy = %v, want Recreate", got)
	}
	if diff := cmp.Diff(nestedObject(objectOfKind(plain, "Deployment"), "spec", "template"), nestedObject(deployment, "template")); diff != "" {
		t.Errorf("the options change the Pod template, and so restart the service:\n%s", diff)
	}
	if len(m.External) != 1 || m.External[0].Name != "volume-backup" {
		t.Errorf("External = %+v, want the backup Secret", m.External)
	}
}

func TestProtectionMessages(t *testing.T) {
	t.Parallel()
	const db = "db: {image: db, volumes: [data:/data]}"
	for _, tt := range []struct{ services, volumes, want string }{
		{db, "{x-skein: {sync-interval: 30s}}", "did you mean sync_interval?"},
		{db, "{x-skein: {backup: {shedule: '@daily', to: s3://b}}}", `unknown option "backup.shedule"`},
		{db, "{x-skein: {backup: '@daily'}}", "x-skein.backup must be a mapping"},
		{db, "{x-skein: {backup: {schedule: '@daily'}}}", "x-skein.backup.to is missing"},
		{db, "{x-skein: {backup: {to: s3://b}}}", "x-skein.backup.schedule is missing"},
		{db, "{x-skein: {backup: {schedule: never}}}", ""},
		{db, "{x-skein: {replicas: }}", "x-skein.replicas must have a single value"},
		{db, "{x-skein: {writers: 1}}", "x-skein.writers must be one or many"},
		{db, "{x-skein: {failover_after: true}}", "x-skein.failover_after must be never or a duration"},
		{db, "{x-skein: {mirrored: true, sync_interval: 30s}}", "x-skein.sync_interval contradicts mirrored"},
		{db, "{x-skein: {mirrored: true, failover_after: never}}", "x-skein.failover_after contradicts mirrored"},
		{db, "{x-skein: {replicas: 0, failover_after: 5m}}", "x-skein.failover_after needs a replica"},
		{db, "{x-skein: {replicas: 0, failover_after: never}}", ""},
		{db, "{x-skien: {mirrored: true}}", "did you mean x-skein?"},
		{"db: {image: db, volumes: [data:/data], x-skein: {mirrored: true}}", "{}", "x-skein.mirrored has no effect here"},
		{"db: {image: db, volumes: [data:/a, data:/b]}", "{x-skein: {writers: one}}", ""},
		{"db: {image: db, scale: 2, volumes: [data:/data]}", "{x-skein: {writers: one}}", "x-skein.writers is one, but the service db has 2 replicas"},
		{"db: {image: db, scale: 2, volumes: [data:/data]}", "{x-skein: {writers: many}}", ""},
		{db + ", dump: {image: db, volumes: ['data:/data:ro']}", "{x-skein: {writers: one}}", "the services db and dump both mount"},
		{"db: {image: db, volumes: [data:/data, wal:/wal]}", "{x-skein: {failover_after: 5m}}, wal: {}", ""}, // wal may be mirrored by default
	} {
		m, err := convertStored(t, "services: {"+tt.services+"}\nvolumes: {data: "+tt.volumes+"}\n", Stored{})
		var notes Refusals
		if err == nil {
			notes = m.Warnings
		} else if !errors.As(err, &notes) {
			t.Fatal(err)
		}
		if got := formatNotes("", notes); !strings.Contains(got, tt.want) || len(notes) != min(len(tt.want), 1) {
			t.Errorf("%s with %s: got %q, want one message with %q", tt.services, tt.volumes, got, tt.want)
		}
	}
}

func TestBackupOptionIsExplainedWhenItChanges(t *testing.T) {
	t.Parallel()
	applied := StoredClaim{Name: "data", Annotations: map[string]string{
		SourceAnnotation: "volume:data", "skein.dev/backup": "@daily", "skein.dev/backup-to": "s3://b", "skein.dev/backup-secret": "volume-backup",
	}}
	plain := StoredClaim{Name: "data", Annotations: map[string]string{SourceAnnotation: "volume:data"}}
	for name, tt := range map[string]struct {
		backup string
		claims []StoredClaim
		want   int
	}{
		"new volume":     {"{schedule: '@daily', to: s3://b}", nil, 1},
		"new schedule":   {"{schedule: '@daily', to: s3://b}", []StoredClaim{plain}, 1},
		"other schedule": {"{schedule: '@hourly', to: s3://b}", []StoredClaim{applied}, 1},
		"unchanged":      {"{schedule: '@daily', to: s3://b}", []StoredClaim{applied}, 0},
		"turned off":     {"{schedule: never}", []StoredClaim{applied}, 0},
	} {
		file := "services: {db: {image: db, volumes: [data:/a, data:/b]}}\nvolumes: {data: {x-skein: {backup: " + tt.backup + "}}}\n"
		m, err := convertStored(t, file, Stored{Claims: tt.claims})
		if err != nil {
			t.Fatal(err)
		}
		if got := formatNotes("", m.Warnings); strings.Count(got, "skein backup create") != tt.want {
			t.Errorf("%s: the warnings are %q, want %d about x-skein.backup", name, got, tt.want)
		}
	}
}

func TestNameOptions(t *testing.T) {
	t.Parallel()
	got := NameOptions(`metadata.annotations["skein.dev/backup-keep"]: "7": must be a number of days`)
	if want := `x-skein.backup.keep: "7": must be a number of days`; got != want {
		t.Errorf("NameOptions = %q, want %q", got, want)
	}
}
