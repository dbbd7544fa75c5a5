package compose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/project/mountopts"
)

const (
	orderStartFirst = "deploy: {update_config: {order: start-first}}"
	overlapVolumes  = `
volumes:
  uploads: {x-skein: {writers: many}}
  mirror: {x-skein: {writers: many, mirrored: true}}
  sole: {x-skein: {writers: one}}
  media: {}
  pgdata: {}
  outside: {external: true}
`
	sharedDirectory = "{type: bind, source: ./files, target: /files, x-skein: {writers: many}}"
	sharedAnonymous = "{type: volume, target: /image/data, x-skein: {writers: many}}"
)

// convertWithVolumes converts a project that has overlapVolumes, and a service web with the given keys.
func convertWithVolumes(t *testing.T, keys string) *Manifest {
	t.Helper()
	m, err := convertStored(t, "services: {web: {"+keys+"}}"+overlapVolumes, Stored{}, "files/a", "state.txt")
	if err != nil {
		t.Fatalf("%s: %v", keys, err)
	}
	return m
}

func TestStartFirstWithManyWriters(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		keys     string
		overlaps bool
	}{
		{"image: app, volumes: [uploads:/a]", true},
		{"image: app, volumes: [uploads:/a, mirror:/b, 'media:/c:ro']", true},
		{"image: app, volumes: [" + sharedDirectory + "]", true},
		{"image: keeps, volumes: [" + sharedAnonymous + "]", true},
		{"image: keeps, volumes: [uploads:/a]", false},
		{"image: app, volumes: [uploads:/a, media:/b]", false},
		{"image: app, volumes: [uploads:/a, 'sole:/b:ro']", false},
		{"image: app, volumes: [uploads:/a, ./files:/b]", false},
		{"image: app, volumes: [uploads:/a, /srv/media:/b]", false},
		{"image: app, volumes: [uploads:/a], ports: ['127.0.0.1:80:80']", false},
	} {
		m := convertWithVolumes(t, tt.keys+", "+orderStartFirst)

		want := "map[type:Recreate]"
		if tt.overlaps {
			want = "map[rollingUpdate:map[maxSurge:1 maxUnavailable:0] type:RollingUpdate]"
		}
		if got := fmt.Sprint(nestedObject(m.Workload("web").Fields, "spec", "strategy")); got != want {
			t.Errorf("%s: the strategy is %s, want %s", tt.keys, got, want)
		}
		warnings := formatNotes("", m.Warnings)
		if strings.Contains(warnings, "update_config is ignored") == tt.overlaps || strings.Contains(warnings, "no effect") {
			t.Errorf("%s: the warnings are %q", tt.keys, warnings)
		}
	}
}

func TestManyWritersAloneStopsFirst(t *testing.T) {
	t.Parallel()
	m := convertWithVolumes(t, "image: app, volumes: [uploads:/a]")
	if got := nestedObject(m.Workload("web").Fields, "spec", "strategy")["type"]; got != "Recreate" {
		t.Errorf("the strategy is %v, want Recreate", got)
	}
}

func TestWritersOnMount(t *testing.T) {
	t.Parallel()
	for _, mount := range []string{sharedDirectory, sharedAnonymous} {
		m := convertWithVolumes(t, "image: app, volumes: ["+mount+"]")
		if got := nestedObject(objectOfKind(m, "PersistentVolumeClaim"), "metadata", "annotations")[sharedAnnotation]; got != "true" {
			t.Errorf("%s: the claim's %s is %v, want true", mount, sharedAnnotation, got)
		}
	}

	for _, mount := range []string{
		"{type: volume, source: media, target: /a, x-skein: {writers: many}}",
		"{type: bind, source: /srv/media, target: /a, x-skein: {writers: many}}",
		"{type: bind, source: ./files, target: /a, x-skein: {writers: one}}",
	} {
		warnings := formatNotes("", convertWithVolumes(t, "image: app, volumes: ["+mount+"], "+orderStartFirst).Warnings)
		if !strings.Contains(warnings, "x-skein.writers has no effect here") || !strings.Contains(warnings, "update_config is ignored") {
			t.Errorf("%s: the warnings are %q, want two that the keys have no effect", mount, warnings)
		}
	}
}

// The new Pod of an update would get an empty claim if each replica had its own.
func TestReplicasShareAnonymousVolumeWithManyWriters(t *testing.T) {
	t.Parallel()
	own := convertWithVolumes(t, "image: keeps")
	shared := convertWithVolumes(t, "image: keeps, volumes: ["+sharedAnonymous+"]")
	if own.Claims[0].Name != shared.Claims[0].Name {
		t.Errorf("the option changes the claim from %s to %s", own.Claims[0].Name, shared.Claims[0].Name)
	}

	for m, want := range map[*Manifest]bool{own: true, shared: false} {
		text, _ := templateAnnotation(m, "web", mountopts.Annotation).(string)
		options, err := mountopts.Parse(text)
		if err != nil || options[m.Claims[0].Name].PerReplica != want {
			t.Errorf("the mount options are %q, %v; want PerReplica = %t", text, err, want)
		}
	}
}

func TestOutageAdvice(t *testing.T) {
	t.Parallel()
	const (
		site    = "labels: {skein.dev/host: shop.test, skein.dev/port: '80'}, "
		checked = site + "healthcheck: {test: 'true'}, "
		order   = `"` + orderStartFirst + `"`
		many    = `"x-skein: {writers: many}"`
	)
	for keys, want := range map[string]string{
		site + "image: app":                                                           "can run at once, add " + order + " and a healthcheck to the service",
		checked + "image: app, volumes: [uploads:/a]":                                 "can run at once, add " + order + " to the service",
		checked + "image: app, volumes: [media:/a]":                                   "can safely write to the same files, add " + order + " to the service, and " + many + " to the volume media",
		checked + "image: 'app:1db2', " + orderStartFirst + ", volumes: [./files:/a]": "can safely write to the same files, add " + many + " to the mount at /a (in long syntax)",

		"image: app": "",
		checked + "image: app, " + orderStartFirst:                                       "",
		site + "image: app, deploy: {update_config: {order: stop-first}}":                "",
		site + "image: app, ports: ['127.0.0.1:80:80']":                                  "",
		site + "image: app, volumes: [sole:/a]":                                          "",
		site + "image: app, volumes: [outside:/a]":                                       "",
		site + "image: app, volumes: [/srv/media:/a]":                                    "",
		site + "image: app, volumes: [./state.txt:/a.txt]":                               "",
		site + "image: app, volumes: [media:/a, pgdata:/b]":                              "",
		site + "image: app, volumes: [media:/var/lib/app]":                               "",
		site + "image: app, volumes: [media:/a], environment: {URL: 'sqlite:///a/shop'}": "",
		site + "image: app, volumes: [media:/a], environment: {STORE: /a/shop.db}":       "",
		site + "image: 'couchdb:3', volumes: [media:/a]":                                 "",
		site + "image: keeps, volumes: [media:/image/data]":                              "",
	} {
		got := ""
		for _, outage := range convertWithVolumes(t, keys).Outages() {
			got += strings.TrimPrefix(outage.Hint, "if two copies of web ")
		}
		if got != want {
			t.Errorf("%s:\n got %q\nwant %q", keys, got, want)
		}
	}
}

func TestStartFirstWithPrivateValuesAndSchedule(t *testing.T) {
	t.Parallel()
	env := &memoryEnv{t: t}
	m, _ := env.apply(map[string]string{"app.env": "KEY=private", "compose.yaml": `
services:
  web: {image: app, env_file: app.env, volumes: [uploads:/uploads], ` + orderStartFirst + `}
  report: {image: app, env_file: app.env, volumes: [uploads:/uploads], x-skein: {schedule: "@daily"}}
volumes: {uploads: {x-skein: {writers: many}}}
`}, Options{})

	web := m.Workload("web")
	if got := nestedObject(web.Fields, "spec", "strategy")["type"]; got != "RollingUpdate" || !web.HidesValues() {
		t.Errorf("web has the strategy %v, and HidesValues = %t; want RollingUpdate and true", got, web.HidesValues())
	}
	if report := m.Workload("report"); !report.IsScheduled() || !report.HidesValues() || !m.ReachesClaim(*report, "uploads") {
		t.Errorf("want a CronJob with private values and the claim uploads; got:\n%s", visibleText(m))
	}
}
