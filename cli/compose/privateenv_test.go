package compose

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// memoryEnv is an EnvStore that holds the objects of the last apply.
type memoryEnv struct {
	t       *testing.T
	objects []Object
	err     error // returned by Record
}

func (e *memoryEnv) Record(context.Context, string) (map[string][]byte, error) {
	return secretData(e.t, e.objects, RecordName), e.err
}

func (e *memoryEnv) Workloads(context.Context, string) ([]Object, error) {
	return slices.DeleteFunc(slices.Clone(e.objects), func(o Object) bool { return o.Template() == nil }), nil
}

func (e *memoryEnv) Unchanged(_ context.Context, m *Manifest, services []string) ([]string, error) {
	return slices.DeleteFunc(slices.Clone(services), func(service string) bool { return e.replaces(*m.Workload(service)) }), nil
}

// replaces reports whether applying a workload would create Pods.
func (e *memoryEnv) replaces(want Object) bool {
	return !slices.ContainsFunc(e.objects, func(o Object) bool { return o.ref() == want.ref() && hash(o.Template()) == hash(want.Template()) })
}

// convert converts the files in a new checkout.
func (e *memoryEnv) convert(files map[string]string, options Options) (*Manifest, error) {
	e.t.Helper()
	options.Files = []string{filepath.Join(writeProject(e.t, files), "compose.yaml")}
	options.Env = e
	return Convert(e.t.Context(), options)
}

// apply converts and stores a project, and returns the services whose Pods that replaces.
func (e *memoryEnv) apply(files map[string]string, options Options) (m *Manifest, replaced []string) {
	e.t.Helper()
	m, err := e.convert(files, options)
	if err != nil {
		e.t.Fatal(err)
	}
	for _, o := range m.Objects {
		if o.Service != "" && e.replaces(o) {
			replaced = append(replaced, o.Service)
		}
	}
	e.objects = m.Objects
	return m, replaced
}

// secretData returns the decoded data of a Secret, or nil if objects lacks it.
func secretData(t *testing.T, objects []Object, name string) map[string][]byte {
	t.Helper()
	i := slices.IndexFunc(objects, func(o Object) bool { return o.ref() == "secret/"+name })
	if i < 0 {
		return nil
	}
	data := map[string][]byte{}
	for key, value := range nestedObject(objects[i].Fields, "data") {
		decoded, err := base64.StdEncoding.DecodeString(value.(string))
		if err != nil {
			t.Fatal(err)
		}
		data[key] = decoded
	}
	return data
}

// variablesOf returns the variables of a service's container in order, as "NAME=VALUE", or as
// "NAME<-VALUE" if the value is in a Secret.
func variablesOf(t *testing.T, m *Manifest, service string) (out []string) {
	t.Helper()
	for _, variable := range m.Workload(service).podSpec().Containers[0].Env {
		if secretOf(variable) == "" {
			out = append(out, fmt.Sprintf("%s=%s", variable.Name, variable.Value))
			continue
		}

		key := variable.ValueFrom.SecretKeyRef.Key
		value, ok := secretData(t, m.Objects, secretOf(variable))[key]
		if !ok || fileKey(key) != key {
			t.Errorf("%s refers to the key %q, which is missing or invalid", variable.Name, key)
		}
		out = append(out, fmt.Sprintf("%s<-%s", variable.Name, value))
	}
	return out
}

// visibleText returns everything in a manifest that the view role can read.
func visibleText(m *Manifest) string {
	var text strings.Builder
	for _, o := range m.Objects[1:] { // the Namespace has the checkout's path
		fields := maps.Clone(o.Fields)
		if fields["kind"] == "Secret" {
			delete(fields, "data")
		}
		fmt.Fprintln(&text, fields)
	}
	return text.String()
}

func TestPrivateVariablesAreInSecrets(t *testing.T) {
	t.Parallel()
	env := &memoryEnv{t: t}
	m, _ := env.apply(map[string]string{
		"compose.yaml": `
x-shared: &shared {SHARED: anchor}
include: [sub/compose.yaml]
services:
  web:
    image: web
    env_file: [web.env, {path: raw.env, format: raw}]
    environment:
      <<: *shared
      COST: "$$(5)"
      PORT: 80
      URL: postgres://shop:${DOT}@db
      PASSED:
      UNSET:
      LEVEL: ${LEVEL:-info}
      "odd name/é": ${DOT}
  list: {image: web, environment: [A=plain, "B=${DOT}", PASSED]}
  plain: {image: web, environment: {A: plain}}
`,
		".env":             "DOT=private-dot\n",
		"web.env":          "EMPTY=\nLINES=\"private-a\\nb\"\nDOLLAR='private-$(PORT)$$'\n",
		"raw.env":          "RAW=\"private-raw\"\n",
		"sub/compose.yaml": "services: {sub: {image: web, environment: [OWN, A=plain]}}",
		"sub/.env":         "OWN=private-own\n",
	}, Options{Environ: []string{"PASSED=private-shell", "UNRELATED=private-unrelated"}})

	for service, want := range map[string][]string{
		"web": {
			"COST=$$(5)", "DOLLAR<-private-$(PORT)$$", "EMPTY<-", "LEVEL<-info", "LINES<-private-a\nb", "PASSED<-private-shell", "PORT=80",
			`RAW<-"private-raw"`, "SHARED=anchor", "URL<-postgres://shop:private-dot@db", "odd name/é<-private-dot",
		},
		"list":  {"A=plain", "B<-private-dot", "PASSED<-private-shell"},
		"plain": {"A=plain"},
		"sub":   {"A=plain", "OWN<-private-own"},
	} {
		if diff := cmp.Diff(want, variablesOf(t, m, service)); diff != "" {
			t.Errorf("variables of %s (-want +got):\n%s", service, diff)
		}
	}
	if text := strings.ReplaceAll(visibleText(m), privateEnvAnnotation, ""); strings.Contains(text, "private-") {
		t.Errorf("a private value is visible:\n%s", text)
	}
	if m.Workload("plain").HidesValues() {
		t.Error("a service without private values has another template than before")
	}
	if inputs := string(secretData(t, m.Objects, RecordName)[recordInputsKey]); strings.Contains(inputs, "unrelated") {
		t.Errorf("the record has a variable that the project does not use: %s", inputs)
	}
}

func TestProjectWithoutVariablesNeedsNoSecret(t *testing.T) {
	t.Parallel()
	env := &memoryEnv{t: t, err: errors.New("the record must not be read")}
	m, _ := env.apply(map[string]string{"compose.yaml": "services: {web: {image: web, environment: {A: b}}}"}, Options{Environ: []string{"A=b"}})
	if secrets := m.Secrets(); len(secrets) > 0 {
		t.Errorf("got the Secrets %v, want none", secrets)
	}
}

// An unreadable record must not be replaced, because a new key would restart every service.
func TestUnreadableRecordFails(t *testing.T) {
	t.Parallel()
	env := &memoryEnv{t: t, err: errors.New("no leader")}
	_, err := env.convert(map[string]string{"compose.yaml": "services: {web: {image: web, environment: [A]}}"}, Options{Environ: []string{"A=b"}})
	if !errors.Is(err, env.err) {
		t.Errorf("got error %v, want %v", err, env.err)
	}
}

func TestVisibleHashesAreKeyed(t *testing.T) {
	t.Parallel()
	files := map[string]string{"compose.yaml": `
services:
  by-variable: {image: app, restart: "no", environment: [PIN]}
  by-secret: {image: app, restart: "no", secrets: [pin]}
  db: {image: db, secrets: [pin]}
  proxy: {image: proxy, configs: [conf, fixed]}
  web: {image: app, depends_on: {db: {condition: service_started, restart: true}}}
secrets: {pin: {environment: PIN}}
configs:
  conf: {content: "pin ${PIN}"}
  fixed: {content: "listen $$port"}
`}
	hashes := func(env *memoryEnv, pin string) []string {
		m, _ := env.apply(files, Options{Environ: []string{"PIN=" + pin}})
		if text := visibleText(m); strings.Contains(text, pin) || !strings.Contains(text, "listen $port") {
			t.Errorf("want only the constant config to be visible:\n%s", text)
		}
		return []string{
			m.Workload("by-variable").Name(), m.Workload("by-variable").EnvSecrets()[0], m.Workload("by-secret").Name(),
			fmt.Sprint(slices.Sorted(slices.Values(m.Workload("proxy").Mounts()))), fmt.Sprint(templateAnnotation(m, "web", restartWithAnnotation)),
		}
	}

	cluster := &memoryEnv{t: t}
	first := hashes(cluster, "pin-one")
	changed := hashes(cluster, "pin-two")
	guessed := hashes(&memoryEnv{t: t}, "pin-one")
	for i := range first {
		if first[i] == changed[i] || first[i] == guessed[i] {
			t.Errorf("%s must depend on the value and the key; got %s for another value and %s for another key", first[i], changed[i], guessed[i])
		}
	}
	if diff := cmp.Diff(first, hashes(cluster, "pin-one")); diff != "" {
		t.Errorf("with the first value again (-want +got):\n%s", diff)
	}
}

func TestRunningServicesMoveOnlyWhenReplaced(t *testing.T) {
	t.Parallel()
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join("testdata", "upgrade-0.4.0", name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	documents, err := parseYAML([]byte(read("objects.yaml")))
	if err != nil {
		t.Fatal(err)
	}
	env := &memoryEnv{t: t, objects: make([]Object, len(documents))}
	for i, document := range documents {
		if err := document.Decode(&env.objects[i].Fields); err != nil {
			t.Fatal(err)
		}
	}

	for _, step := range []struct {
		name, dotEnv, replaced, hidden string
		warns                          bool
	}{
		{"unchanged", "DB_PASSWORD=hunter22\nAPI_KEY=live-1234", "", "", true},
		{"unchanged again", "DB_PASSWORD=hunter22\nAPI_KEY=live-1234", "", "", false},
		{"new key", "DB_PASSWORD=hunter22\nAPI_KEY=live-5678", "web", "web", false},
		{"after the move", "DB_PASSWORD=hunter22\nAPI_KEY=live-5678", "", "web", false},
		{"old key", "DB_PASSWORD=hunter22\nAPI_KEY=live-1234", "web", "web", false},
		{"new password", "DB_PASSWORD=hunter33\nAPI_KEY=live-1234", "db migrate web", "db migrate web", false},
		{"after all moves", "DB_PASSWORD=hunter33\nAPI_KEY=live-1234", "", "db migrate web", false},
	} {
		m, replaced := env.apply(map[string]string{"compose.yaml": read("project.yaml"), ".env": step.dotEnv}, Options{})
		hidden := slices.DeleteFunc([]string{"db", "migrate", "web"}, func(service string) bool { return !m.Workload(service).HidesValues() })
		if strings.Join(replaced, " ") != step.replaced || strings.Join(hidden, " ") != step.hidden {
			t.Fatalf("%s: replaced %v and hid %v, want %q and %q", step.name, replaced, hidden, step.replaced, step.hidden)
		}
		if warnings := formatNotes("", m.Warnings); strings.Contains(warnings, "can still read the variables") != step.warns {
			t.Errorf("%s: got the warnings %q", step.name, warnings)
		}
	}
}

// A service that is replaced only because its dependency has moved must move too.
func TestMoveFollowsRestartingDependents(t *testing.T) {
	t.Parallel()
	project := func(image string) map[string]string {
		return map[string]string{".env": "A=private", "compose.yaml": `
services:
  a: {image: ` + image + `}
  b: {image: b, environment: [A], depends_on: {a: {condition: service_started, restart: true}}}
  c: {image: c, environment: [A], depends_on: {b: {condition: service_started, restart: true}}}
  d: {image: d, environment: [A]}
`}
	}
	old, err := Convert(t.Context(), Options{Files: []string{filepath.Join(writeProject(t, project("one")), "compose.yaml")}})
	if err != nil {
		t.Fatal(err)
	}
	env := &memoryEnv{t: t, objects: old.Objects}

	m, err := env.convert(project("one"), Options{Service: "d"})
	if err != nil || !m.Workload("d").HidesValues() || m.Workload("b").HidesValues() {
		t.Errorf("want a one-off Pod to hide its values, and the running services to stay; error: %v", err)
	}

	m, replaced := env.apply(project("two"), Options{})
	if !slices.Equal(replaced, []string{"a", "b", "c"}) || !m.Workload("b").HidesValues() || !m.Workload("c").HidesValues() {
		t.Errorf("replaced %v, want a, b and c, with the values of b and c hidden:\n%s", replaced, visibleText(m))
	}
}

func TestVisibleCredentialIsReportedOnce(t *testing.T) {
	t.Parallel()
	files := map[string]string{
		".env": "REDIS_PASSWORD=hunter22\nTAG=v1.2.3\nPORT=8080\nAPI_KEY=live-1234\n",
		"compose.yaml": `services:
  redis:
    image: redis:${TAG}
    environment: [API_KEY]
    command: redis-server --port ${PORT} --requirepass ${REDIS_PASSWORD}
    healthcheck: {test: "redis-cli -a ${REDIS_PASSWORD} ping"}
`,
	}
	env := &memoryEnv{t: t}
	m, _ := env.apply(files, Options{})
	if len(m.Warnings) != 1 || !strings.Contains(m.Warnings[0].String(), "compose.yaml:5: the view role can read the value of REDIS_PASSWORD in command") {
		t.Errorf("got the warnings %v, want one about REDIS_PASSWORD", m.Warnings)
	}

	m, _ = env.apply(files, Options{})
	if len(m.Warnings) > 0 {
		t.Errorf("the second apply warns: %v", m.Warnings)
	}
}

func TestCredentialInHookIsReported(t *testing.T) {
	t.Parallel()
	for hook, warns := range map[string]bool{
		`post_start: [{command: [sh, -c, "login $PASSWORD"]}]`:  true,
		`pre_stop: [{command: [sh, -c, "login $PASSWORD"]}]`:    true,
		`post_start: [{command: [sh, -c, "login $$PASSWORD"]}]`: false,
	} {
		env := &memoryEnv{t: t}
		m, _ := env.apply(map[string]string{
			".env":         "PASSWORD=hunter22",
			"compose.yaml": "services: {db: {image: db, environment: [PASSWORD], " + hook + "}}",
		}, Options{})

		warnings := formatNotes("", m.Warnings)
		if strings.Contains(warnings, "the view role can read the value of PASSWORD") != warns {
			t.Errorf("%s: got the warnings %q", hook, warnings)
		}
	}
}
