package compose

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// withBuild returns options with which each image has a digest made of its reference and build.
func withBuild(build string) Options {
	return Options{Name: "shop", Inspect: func(_ context.Context, requests []ImageRequest) (map[string]*Image, error) {
		images := map[string]*Image{}
		for _, r := range requests {
			images[r.Service] = &Image{Digest: "sha256:" + hash(r.Reference, build), Command: []string{"serve"}, ExposedPorts: []string{"80/tcp"}}
		}
		return images, nil
	}}
}

func policyOf(t *testing.T, m *Manifest) *autoupdate.Policy {
	t.Helper()
	i := slices.IndexFunc(m.Objects, func(o Object) bool { return o.ref() == "configmap/"+autoupdate.ObjectName })
	if i < 0 {
		t.Fatal("the manifest has no policy")
	}
	policy, err := autoupdate.ParsePolicy(nestedObject(m.Objects[i].Fields, "data")[autoupdate.PolicyKey].(string))
	if err != nil {
		t.Fatal(err)
	}
	return policy
}

func TestTrialOptionsReachThePolicy(t *testing.T) {
	t.Parallel()
	m, _ := (&memoryEnv{t: t}).apply(map[string]string{"compose.yaml": `x-skein:
  update: auto
  trial: {isolate: "${ISOLATE:-false}", check: {path: "/login?next=1", text: <b>Sign in</b>}}
services:
  my_vpn: {image: vpn, restart: always}
  web: {image: web, restart: always, network_mode: "service:my_vpn", expose: [8080, 53/udp]}
`}, withBuild("1"))

	want := autoupdate.Trial{AllowOverlays: true, Unisolated: true, CheckPath: "/login?next=1", CheckText: "<b>Sign in</b>", Exposed: []string{"my-vpn:8080", "my-vpn:53/udp"}}
	if diff := cmp.Diff(want, policyOf(t, m).Trial); diff != "" {
		t.Error(diff)
	}
}

func TestUpdateRules(t *testing.T) {
	t.Parallel()
	m, _ := (&memoryEnv{t: t}).apply(map[string]string{"Dockerfile": "FROM a", "compose.yaml": `x-skein:
  update: {mode: auto, window: "mon-fri 01:00-02:00"}
  trial: {settle: 1m}
services:
  web: {image: app, x-skein: {update: {min_age: 0}}}
  worker: {image: "docker.io/library/app:latest", x-skein: {update: {interval: 2d}}}
  db: {image: db, x-skein: {update: notify}}
  cache: {image: cache, x-skein: {update: off}}
  queue: {image: queue}
  queue-ui: {image: queue, x-skein: {update: off}}
  built: {build: .}
  pinned: {image: "pinned@sha256:` + strings.Repeat("1", 64) + `"}
`}, withBuild("1"))

	policy := policyOf(t, m)
	var got []string
	for _, r := range policy.Rules {
		got = append(got, fmt.Sprintf("%s %s %s, %s, %s, %s", r.Reference, r.Services, r.Mode, r.Window, r.MinAge, r.Interval))
	}
	for _, note := range m.Warnings {
		if text, _, _ := strings.Cut(note.Text, ";"); strings.Contains(text, "update") {
			got = append(got, filepath.Base(note.At)+": "+text)
		}
	}

	want := []string{
		"app [web worker] auto, mon-fri 01:00-02:00, 0s, 48h0m0s",
		"db [db] notify, mon-fri 01:00-02:00, 72h0m0s, 6h0m0s",
		"queue [queue queue-ui] notify, mon-fri 01:00-02:00, 72h0m0s, 6h0m0s",
		"compose.yaml:9: updates of queue are only reported, because queue-ui uses the same image without update: auto",
		"compose.yaml:11: built gets no updates, because its image is built",
		"compose.yaml:12: pinned gets no updates, because its image is pinned to a digest",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if want := (autoupdate.Trial{Settle: time.Minute, AllowOverlays: true}); !cmp.Equal(policy.Trial, want) || !cmp.Equal(m.Trial, want) {
		t.Errorf("trials have the settings %v and %v, want %v", policy.Trial, m.Trial, want)
	}
}

func TestWatchtowerLabelsLimitUpdates(t *testing.T) {
	t.Parallel()
	m, _ := (&memoryEnv{t: t}).apply(map[string]string{"compose.yaml": `x-skein: {update: auto}
services:
  db: {image: db, labels: [com.centurylinklabs.watchtower.enable=false]}
  local: {image: local, labels: {com.centurylinklabs.watchtower.no-pull: true}}
  queue: {image: queue, labels: {com.centurylinklabs.watchtower.monitor-only: "True"}}
  web: {image: web, labels: [com.centurylinklabs.watchtower.enable=false], x-skein: {update: auto}}
`}, withBuild("1"))

	policy := policyOf(t, m)
	var got []string
	for _, r := range policy.Rules {
		got = append(got, r.Reference+" "+string(r.Mode))
	}
	if want := []string{"queue notify", "web auto"}; !slices.Equal(got, want) || !policy.LabelsApplied {
		t.Errorf("got the policy %+v, want %q", policy, want)
	}
	if text := fmt.Sprint(m.Warnings); strings.Count(text, "is not updated automatically") != 3 || strings.Contains(text, "no effect") {
		t.Errorf("got the warnings %s", text)
	}
}

func TestApplyWarnsOfUpdatesThatNeverCome(t *testing.T) {
	t.Parallel()
	m, _ := (&memoryEnv{t: t}).apply(map[string]string{"compose.yaml": `x-skein: {update: {mode: auto, window: "sun 02:00-04:00", min_age: 7d}}
services:
  db: {image: "mariadb:11.4.2"}
  web: {image: wordpress, volumes: ["code:/var/www/html/"]}
volumes: {code: {}}
`}, withBuild("1"))

	for _, want := range []string{"11.4.2 is an exact version", "do not update WordPress itself", "up to 14 days"} {
		if strings.Count(fmt.Sprint(m.Warnings), want) != 1 {
			t.Errorf("got the warnings %v, want %q once", m.Warnings, want)
		}
	}
}

func TestInvalidUpdateOptions(t *testing.T) {
	t.Parallel()
	const services = "services: {a: {image: app}}\nx-skein: "
	for _, tt := range []struct{ file, want string }{
		{services + "{update: notfy}", `unknown mode "notfy"; did you mean notify?`},
		{services + "{update: true}", "use auto, notify or off"},
		{services + "{update: [auto]}", "unknown mode"},
		{services + "{update: }", "unknown mode"},
		{services + "{update: {mode: auto, min-age: 1d}}", "did you mean min_age?"},
		{services + "{update: {mode: auto, min_age: 3}}", `min_age: "3" is not a duration`},
		{services + "{update: {mode: auto, interval: 0s}}", "between 1s and 365d"},
		{services + "{update: {mode: auto, window: '03:00-05:00'}}", "must be DAYS HH:MM-HH:MM"},
		{services + "{trial: true}", "must be a mapping"},
		{services + "{trial: {setle: 1s}}", "did you mean settle?"},
		{services + "{trial: {deadline: 2d}}", "between 1s and 1d"},
		{services + "{trial: {isolate: never}}", "use true or false"},
		{services + "{trial: {check: /login}}", "a path and a text"},
		{services + "{trial: {check: {path: /, txt: Shop}}}", "a path and a text"},
		{services + "{trial: {check: {path: 'http://shop.test/', text: Shop}}}", "must start with one slash"},
		{services + "{trial: {check: {path: /a b, text: Shop}}}", "as in a URL"},
		{services + "{trial: {check: {path: /, text: ''}}}", "the text is missing"},
		{`services:
  a: {image: app, x-skein: {update: {mode: auto, min_age: 1d}}}
  b: {image: app, x-skein: {update: {mode: auto, min_age: 2d}}}`, "their update options differ"},
	} {
		_, err := (&memoryEnv{t: t}).convert(map[string]string{"compose.yaml": tt.file}, Options{})
		notes, _ := errors.AsType[Refusals](err)
		if len(notes) != 1 || !strings.Contains(notes[0].Text+"; "+notes[0].Hint, tt.want) {
			t.Errorf("%s: got %#v, want %q", tt.file, err, tt.want)
		}
	}
}

func updatedShop(key string) map[string]string {
	return map[string]string{".env": "PASSWORD=a<secret>", "app.conf": "a", "compose.yaml": key + `
services:
  db: {image: db, environment: {PASSWORD: $PASSWORD}, volumes: ["./app.conf:/app.conf:ro"]}
  exporter: {image: exporter, network_mode: "service:db"}
  migrate: {image: app, environment: {PASSWORD: $PASSWORD}, volumes: ["./app.conf:/app.conf:ro"]}
  task: {image: app, x-skein: {schedule: "@daily"}}
  web:
    image: app
    depends_on:
      db: {condition: service_started, restart: true}
      migrate: {condition: service_completed_successfully, restart: true}
`}
}

func TestUpdateKeyRestartsNothing(t *testing.T) {
	t.Parallel()
	env := &memoryEnv{t: t}
	env.apply(updatedShop(""), withBuild("1"))
	for _, key := range []string{"x-skein: {update: auto}", "x-skein: {update: notify, trial: {settle: 1m}}", ""} {
		if _, replaced := env.apply(updatedShop(key), withBuild("1")); len(replaced) > 0 {
			t.Errorf("%q replaces %s", key, replaced)
		}
	}
}

// The test fails if the converter derives a further value from a digest.
func TestFormulasCoverAllEffectsOfDigests(t *testing.T) {
	t.Parallel()
	env := &memoryEnv{t: t}
	before, _ := env.apply(updatedShop("x-skein: {update: auto}"), withBuild("1"))
	after, _ := env.apply(updatedShop("x-skein: {update: auto}"), withBuild("2"))

	var formulas autoupdate.Formulas
	if err := json.Unmarshal(secretData(t, before.Objects, autoupdate.ObjectName)[autoupdate.FormulasKey], &formulas); err != nil {
		t.Fatal(err)
	}
	evaluate := func(f autoupdate.Formula, service string) string {
		version, err := f.Hash(after.Workload(service).Digests())
		if err != nil {
			t.Fatal(err)
		}
		return version
	}

	for i, o := range before.Objects[1:] { // the Namespace has the path of the checkout
		if o.Service != "" {
			annotations := nestedObject(o.Template(), "metadata", "annotations")
			annotations[imageDigestsAnnotation] = nestedObject(after.Workload(o.Service).Template(), "metadata", "annotations")[imageDigestsAnnotation]

			var versions []string
			for _, other := range formulas.RestartWith[o.Service] {
				versions = append(versions, evaluate(formulas.Templates[other], other))
				annotations[restartWithAnnotation] = hash(versions)
			}
		}
		if o.IsJob() {
			nestedObject(o.Fields, "metadata")["name"] = o.App() + "-" + evaluate(formulas.Jobs[o.App()].Version, o.Service)
		}

		if diff := cmp.Diff(after.Objects[i+1].Fields, o.Fields); diff != "" {
			t.Errorf("%s (-converted +updated):\n%s", o.ref(), diff)
		}
	}
}

func TestPolicyListsOverriddenFields(t *testing.T) {
	t.Parallel()
	for service, want := range map[string][]autoupdate.Field{
		"restart: always":                   {autoupdate.Command, autoupdate.Ports, autoupdate.HealthTiming},
		"entrypoint: []":                    {autoupdate.Ports, autoupdate.HealthTiming},
		"labels: {skein.dev/host: a.test}":  {autoupdate.Command, autoupdate.HealthTiming},
		"healthcheck: {test: [CMD, check]}": {autoupdate.Command, autoupdate.Ports, autoupdate.HealthTest},
	} {
		file := "services: {a: {image: app, x-skein: {update: auto}, " + service + "}}"
		m, _ := (&memoryEnv{t: t}).apply(map[string]string{"compose.yaml": file}, withBuild("1"))
		if got := policyOf(t, m).Rules[0].Overridden; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", service, got, want)
		}
	}
}
