package agenttest

import (
	"context"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/network/dataplane/dataplanetest"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// An instance is a container of the shop or of its preview.
type instance struct {
	machine *Machine
	table   *dataplanetest.Table // of the machine, until its next power cut
	spec    container.Spec
	service string
	version version // at its start
}

func (i *instance) String() string { return i.spec.Sandbox.Name + " " + i.version.String() }

func isOf(service string) func(*instance) bool {
	return func(i *instance) bool { return i.service == service }
}

func (i *instance) isRunning() bool {
	return slices.ContainsFunc(i.machine.running(i.spec.ID.Pod), func(s container.Status) bool { return s.ID == i.spec.ID })
}

// read returns the version that the container sees now.
func (i *instance) read() version {
	v := version{"image": strings.TrimPrefix(i.spec.RootFS[0].Source, "/")}
	for _, variable := range i.spec.Env {
		if name, value, _ := strings.Cut(variable, "="); name == "COLOR" || name == "PORT" {
			v[name] = value
		}
	}
	for _, mount := range i.spec.Mounts {
		isTarget := func(prefix string) bool { return filepath.Join("/", prefix) == mount.Target }
		if slices.ContainsFunc(shopFiles[i.service], isTarget) {
			maps.Copy(v, i.machine.readMount(mount))
		}
	}
	return v
}

// oneOffCommand is an argument with which any service exits after a second.
const oneOffCommand = "count-orders"

// start is the containertest.Program of the shop's images.
func (s *shop) start(m *Machine, spec container.Spec) containertest.Process {
	i := &instance{machine: m, spec: spec, service: spec.ID.Name}
	i.version = i.read()
	s.trace.add("START", "%s: %s/%s", m.Name, spec.Sandbox.Namespace, i)

	s.mu.Lock()
	defer s.mu.Unlock()
	i.table = m.table
	s.instances[spec.ID.Pod] = i
	if spec.Sandbox.Namespace == shopName {
		s.checkStart(i)
	}

	switch {
	case i.service == shopMigrate:
		return s.migrate(i)
	case i.service == shopReport, slices.Contains(spec.Args, oneOffCommand):
		return containertest.Process{Runs: time.Second}
	}
	return s.serve(i)
}

// brokenLog is the output of a broken service.
const brokenLog = "cannot load the settings"

// serve models a service. A broken one never passes its health check, and may also crash.
func (s *shop) serve(i *instance) containertest.Process {
	broken := i.version.breaks(i.service)
	if s.alsoBreaks != nil && s.alsoBreaks(i) {
		broken = true
	}

	p := containertest.Process{Runs: containertest.Forever, TermTime: 50 * time.Millisecond}
	if i.service == shopDB && s.nextSaveTime > 0 {
		p.TermTime = s.nextSaveTime
		p.TermWrites = true
		s.nextSaveTime = 0
	}
	if broken && s.crashes {
		p.Runs = 200 * time.Millisecond
		p.Code = 1
	}

	p.Exec = func(context.Context, container.ExecSpec) (int, error) {
		if now := i.read(); !maps.Equal(now, i.version) {
			s.fail("rule 2: the files of %s changed while it was running: %s", i, now)
		}
		if broken {
			return 1, nil
		}
		return 0, nil
	}
	if broken {
		p.Output = []container.LogLine{{Text: []byte(brokenLog)}}
		return p
	}

	if port, err := strconv.ParseUint(i.version["PORT"], 10, 16); err == nil {
		p.Ports = []uint16{uint16(port)}
		p.Dial = containertest.HTTP(uint16(port), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	}
	return p
}

// migrate models a migration. It changes the database as soon as it starts. If it succeeds, the
// schema has each line of its version. The caller holds s.mu.
func (s *shop) migrate(i *instance) containertest.Process {
	p := containertest.Process{Runs: s.step.migrationTime}
	if i.version.breaks(shopMigrate) {
		p.Code = 1
	}
	if i.spec.Sandbox.Namespace != shopName {
		return p
	}

	s.addToSchema("begun by " + i.spec.Sandbox.Name)
	s.migrated = nil
	step := s.step
	time.AfterFunc(p.Runs-time.Millisecond, func() {
		running := i.isRunning()

		s.mu.Lock()
		defer s.mu.Unlock()
		switch {
		case !running && !step.mishap.hitsNode() && step.trial == nil && step.contest == nil:
			s.fail("rule 6: the migration %s was interrupted", i)
		case running && p.Code == 0:
			s.addToSchema(i.version.lines()...)
			s.migrated = i.version
		}
	})
	return p
}

// volume returns the present state of one of the shop's volumes, or the zero value.
func (s *shop) volume(claim string) mirroredVolume {
	s.mirrors.mu.Lock()
	defer s.mirrors.mu.Unlock()
	if v := s.mirrors.ofClaim(shopName + "/" + claim); v != nil {
		return *v
	}
	return mirroredVolume{}
}

// schema returns the lines that migrations have added to the database.
func (s *shop) schema() []string {
	text, err := os.ReadFile(filepath.Join(s.volume("db").dir, "schema"))
	if err != nil {
		return nil // no migration has run
	}
	return strings.Split(string(text), "\n")
}

func (s *shop) addToSchema(lines ...string) {
	db := s.volume("db")
	if db.dir == "" {
		s.fail("rule 4: a migration ran before the database had a mirrored volume")
		return
	}

	text := strings.Join(append(s.schema(), lines...), "\n")
	if err := os.WriteFile(filepath.Join(db.dir, "schema"), []byte(text), 0o600); err != nil {
		s.fail("migrate: %v", err)
	}
}

// hasMigrated reports whether the database has the results of one of these migrations.
func (s *shop) hasMigrated(migrations choice) bool {
	schema := s.schema()
	isMissing := func(line string) bool { return !slices.Contains(schema, line) }
	return slices.ContainsFunc(migrations, func(v version) bool { return !slices.ContainsFunc(v.lines(), isMissing) })
}

// upload stores a customer's file and lists it in the database, if the shop can do that now. While a
// trial keeps customers out, the write stands for the work of the services, and is not acknowledged.
func (s *shop) upload(running []*instance) {
	for _, service := range []string{shopDB, shopWorker} {
		if !slices.ContainsFunc(running, isOf(service)) {
			return
		}
	}

	s.mirrors.mu.Lock()
	defer s.mirrors.mu.Unlock()
	db := s.mirrors.ofClaim(shopName + "/db")
	files := s.mirrors.ofClaim(shopName + "/uploads")
	if !db.writable() || !files.writable() {
		return
	}
	if !slices.Equal(db.writes, files.writes) {
		s.fail("rule 7: the database lists the uploads %s, but %s exist", db.writes, files.writes)
	}

	number := s.uploads.Add(1)
	db.writes = db.writes.With(number)
	files.writes = files.writes.With(number)
	if t := s.step.trial; t != nil && s.reachable(running) {
		t.acknowledged = t.acknowledged.With(number)
	}
	if c := s.step.contest; c != nil && s.reachable(running) {
		c.acknowledged = c.acknowledged.With(number)
	}
}

// runningIn returns the running containers of a namespace.
func (s *shop) runningIn(namespace string) (out []*instance) {
	for _, m := range s.machines {
		for _, status := range m.running() {
			if i := s.instanceOf(status.ID.Pod); i.spec.Sandbox.Namespace == namespace {
				out = append(out, i)
			}
		}
	}
	return out
}

// instanceOf returns the latest container of a Pod, or nil.
func (s *shop) instanceOf(pod string) *instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.instances[pod]
}
