package compose

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestUnreadOptions(t *testing.T) {
	t.Parallel()
	m, _ := (&memoryEnv{t: t}).apply(map[string]string{"compose.yaml": `x-skein:
  restart: nightly
  traefik: "yes"
x-task: &task {image: task, x-skein: {schedule: "@daily"}}
services:
  task: *task
  a: {image: a, x-skein: {cron: "@daily"}}
  b: {image: b, x-skein: {traefik: true}}
  c: {image: c, x-skein: daily}
  d: {image: d, x-skien: {schedule: "@daily"}}
  e: {image: e, deploy: {x-skein: {schedule: "@daily"}}}
  f: {image: f, volumes: [{type: volume, target: /f, x-skein: {writers: many, fast: true}}]}
networks: {default: {x-skein: {encrypted: true}}}
`}, Options{})

	var got []string
	for _, note := range m.Warnings {
		got = append(got, filepath.Base(note.At)+": "+note.Text)
	}
	want := []string{
		"compose.yaml:2: x-skein.restart has no effect, because it is an unknown option",
		"compose.yaml:3: x-skein.traefik has no effect; set it to true or false",
		"compose.yaml:7: x-skein.cron has no effect, because it is an unknown option",
		"compose.yaml:8: x-skein.traefik has no effect here; set it in x-skein at the top of the file",
		"compose.yaml:9: x-skein has no effect, because it is not a mapping",
		"compose.yaml:10: x-skien has no effect; did you mean x-skein?",
		"compose.yaml:11: x-skein has no effect here; it belongs at the top of the file, in a service or in a volume",
		"compose.yaml:12: x-skein.fast has no effect, because it is an unknown option",
		"compose.yaml:13: x-skein has no effect here; it belongs at the top of the file, in a service or in a volume",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
