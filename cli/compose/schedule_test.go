package compose

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestScheduledServiceInProfile(t *testing.T) {
	t.Parallel()
	env := &memoryEnv{t: t}
	m, _ := env.apply(map[string]string{"task.env": "KEY=private", "compose.yaml": `
services:
  web: {image: web, volumes: [uploads:/uploads], networks: [back]}
  shell: {image: web, profiles: [tasks], env_file: missing.env}
  clean_up:
    build: .
    profiles: [tasks]
    restart: unless-stopped
    env_file: task.env
    labels: {team: shop}
    volumes: [uploads:/uploads, reports:/reports]
    networks: [back]
    depends_on: [web]
    x-skein: {schedule: "TZ=Europe/Berlin  0 3 * * *"}
volumes: {uploads: {}, reports: {}}
networks: {back: {}}
`}, Options{})

	task := m.Workload("clean_up")
	if task == nil || !task.IsScheduled() || task.ref() != "cronjob/clean-up" || m.HasActive("shell") || len(m.Warnings) > 0 {
		t.Fatalf("want only clean_up enabled, as a CronJob; got the warnings %v and:\n%s", m.Warnings, visibleText(m))
	}
	spec := nestedObject(task.Fields, "spec")
	labels := nestedObject(task.Template(), "metadata", "labels")
	got := []any{
		spec["schedule"], spec["timeZone"], spec["concurrencyPolicy"], nestedObject(spec, "jobTemplate", "spec")["backoffLimit"],
		nestedObject(task.Template(), "spec")["restartPolicy"], labels["team"], labels["network-back"], labels[Component], variablesOf(t, m, "clean_up"),
	}
	want := []any{"0 3 * * *", "Europe/Berlin", "Forbid", 0, "Never", "shop", "true", Scheduled, []string{"KEY<-private"}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	if !slices.ContainsFunc(m.Images, func(r ImageRequest) bool { return r.Reference == "shop-clean_up" && r.Build != nil }) {
		t.Errorf("the image is not built: %+v", m.Images)
	}
	groups := m.VolumeGroups(func(string) bool { return false })
	if len(groups) != 1 || !slices.Equal(groups[0].Claims, []string{"reports", "uploads"}) || !groups[0].CanSplit() {
		t.Errorf("got the volume groups %+v, want both volumes on one node", groups)
	}
}

func TestScheduleMistakes(t *testing.T) {
	t.Parallel()
	const daily = "x-skein: {schedule: '@daily'}\n    "
	for keys, want := range map[string]string{
		"x-skein: {schedule: daily}":                                "compose.yaml:5: x-skein.schedule must be a cron schedule",
		"x-skein: {schedule: '0 0 3 * * *'}":                        "compose.yaml:5: x-skein.schedule must be a cron schedule",
		"x-skein: {schedule: 3}":                                    "compose.yaml:5: x-skein.schedule must be a cron schedule",
		"x-skein: {schedule: null}":                                 "compose.yaml:5: x-skein.schedule must be a cron schedule",
		"x-skein: {schedule: TZ=UTC}":                               "compose.yaml:5: x-skein.schedule must be a cron schedule",
		"x-skein: {shedule: '@daily'}":                              "compose.yaml:5: x-skein.shedule has no effect; did you mean schedule?",
		daily + "ports: ['80:80']":                                  "compose.yaml:6: task runs on a schedule, so it cannot publish ports",
		daily + "scale: 2":                                          "compose.yaml:6: task runs on a schedule, so it cannot have 2 replicas",
		daily + "deploy: {replicas: 0}":                             "compose.yaml:6: task runs on a schedule, so it cannot have 0 replicas",
		daily + "deploy: {mode: global}":                            "compose.yaml:6: task runs on a schedule, so it cannot be global",
		daily + "network_mode: service:db":                          "compose.yaml:6: task runs on a schedule, so it cannot share the network",
		daily + "labels: {skein.dev/host: a.example.com}":           "compose.yaml:6: task runs on a schedule, so it cannot serve a host name",
		daily + "depends_on: [tool]":                                "compose.yaml:6: task runs on a schedule and depends on tool, whose profile is not active",
		daily + "volumes: [data:/data]":                             "is one, but the services db and task both mount the volume data",
		daily + "volumes: [typo:/data]":                             "undefined volume typo",
		daily + "tty: true\n  late: {image: a, depends_on: [task]}": "compose.yaml:7: late cannot depend on task, which runs on a schedule",
	} {
		file := "services:\n  task:\n    image: task\n    profiles: [tasks]\n    " + keys + `
  db: {image: db, volumes: [data:/data]}
  tool: {image: tool, profiles: [tasks]}
volumes: {data: {x-skein: {writers: one}}}
`
		got := convertToText(t, Options{Files: []string{writeProject(t, map[string]string{"compose.yaml": file}) + "/compose.yaml"}})
		if !strings.Contains(got, want) {
			t.Errorf("%s: want %q, got:\n%s", keys, want, got)
		}
	}
}

func TestDependencyOnScheduledServiceIsRefused(t *testing.T) {
	t.Parallel()
	dir := writeProject(t, map[string]string{"compose.yaml": `services:
  task: {image: task, x-skein: {schedule: "@daily"}}
  web:
    image: web
    depends_on: {task: {condition: service_completed_successfully}}
`})
	const want = "compose.yaml:5: web cannot depend on task, which runs on a schedule"
	if got := convertToText(t, Options{Files: []string{dir + "/compose.yaml"}}); !strings.Contains(got, want) {
		t.Errorf("want %q, got:\n%s", want, got)
	}
}
