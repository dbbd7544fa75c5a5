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
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/agent/network/dataplane/dataplanetest"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// An instance is a container of the shop or of its preview.
type instance struct {
	machine *Machine
	table   *dataplanetest.Table // of the machine, until its next power cut
	spec    container.Spec
	service string
	version version     // at its start
	refused atomic.Bool // its node has blocked a connection

	// Only the shop's own containers have these fields.
	run      trialRun
	database string // see databaseOf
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
		s.startInShop(i)
	}

	switch {
	case i.service == shopMigrate:
		return s.migrate(i)
	case i.service == shopReport, slices.Contains(spec.Args, oneOffCommand):
		return containertest.Process{Runs: time.Second}
	}
	return s.serve(i)
}

// startInShop checks a starting container, and lets it use its data. The caller holds s.mu.
func (s *shop) startInShop(i *instance) {
	i.run = runOf(s.storedTrial())
	s.latest[i.service] = i
	i.database = s.databaseOf(i)

	s.checkNoPartialRevert(i)
	s.checkStorageAtStart(i)
	s.checkStart(i)
	if i.service == shopWorker && s.layout.Outgoing {
		s.deliverJob(i)
	}
}

// brokenLog is the output of a broken service.
const brokenLog = "cannot load the settings"

// serve models a service. A broken one never passes its health check, and may also crash.
func (s *shop) serve(i *instance) containertest.Process {
	broken := i.version.breaks(i.service)
	retries := false
	if s.alsoBreaks != nil && s.alsoBreaks(i) {
		retries = i.refused.Load() // it waits for its server
		broken = true
	}

	p := containertest.Process{Runs: containertest.Forever, TermTime: 50 * time.Millisecond}
	if i.service == shopDB && s.nextSaveTime > 0 {
		p.TermTime = s.nextSaveTime
		p.TermWrites = true
		s.nextSaveTime = 0
	}
	fails := func() bool { return broken || s.hasLateFlaw(i) }
	if fails() && s.crashes {
		p.Runs = 200 * time.Millisecond
		p.Code = 1
	}

	p.Exec = func(context.Context, container.ExecSpec) (int, error) {
		if now := i.read(); !maps.Equal(now, i.version) {
			s.fail("rule 2: the files of %s changed while it was running: %s", i, now)
		}
		if retries {
			i.call()
		}
		if fails() {
			return 1, nil
		}
		return 0, nil
	}
	if fails() {
		p.Output = []container.LogLine{{Text: []byte(brokenLog)}}
	}
	if broken {
		return p
	}

	if port, err := strconv.ParseUint(i.version["PORT"], 10, 16); err == nil {
		p.Ports = []uint16{uint16(port)}
		p.Dial = containertest.HTTP(uint16(port), http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	}
	return p
}

// begunBy precedes the Pod's name in the first line that a migration adds to the schema.
const begunBy = "begun by "

// migrate models a migration. It changes the database as soon as it starts. If it succeeds, the
// schema has each line of its version. The caller holds s.mu.
func (s *shop) migrate(i *instance) containertest.Process {
	p := containertest.Process{Runs: s.step.migrationTime}
	if i.version.breaks(shopMigrate) || s.hasLateFlaw(i) {
		p.Code = 1
	}
	if i.spec.Sandbox.Namespace != shopName {
		return p
	}

	if _, err := os.Stat(i.database); err != nil {
		s.fail("rule 4: the migration %s runs before the database has its storage", i)
	}
	s.addToSchema(i.database, begunBy+i.spec.Sandbox.Name)
	s.migrated = nil
	step := s.step
	server := s.latest[shopDB]
	time.AfterFunc(p.Runs-time.Millisecond, func() {
		running := i.isRunning()
		if running && i.run.phase == releaseobject.TrialRepeating && !server.isRunning() {
			i.machine.driver.Exit(i.spec.ID, 1) // only a second run has to continue after this
			return
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		switch {
		case !running && !step.mishap.hitsNode() && step.trial == nil && step.contest == nil:
			s.fail("rule 6: the migration %s was interrupted", i)
		case running && p.Code == 0:
			s.addToSchema(i.database, i.version.lines()...)
			s.migrated = i.version
		}
	})
	return p
}

// databaseOf returns the directory that a starting container changes through the database. It is "" if
// that may get an overlay, and the container's run has not started the database. The caller holds s.mu.
func (s *shop) databaseOf(i *instance) string {
	switch {
	case s.layout.DB == inMirroredVolume, i.run == trialRun{}:
		return s.volume("db").dir
	case s.latest[shopDB].run.sharesDataWith(i.run):
		return s.latest[shopDB].dataDir()
	}
	return ""
}

// schema returns the lines that migrations have added to the real database.
func (s *shop) schema() []string { return s.schemaIn(s.volume("db").dir) }

func (s *shop) schemaIn(database string) []string {
	text := s.readText(database, "schema")
	if text == "" {
		return nil // no migration has run
	}
	return strings.Split(text, "\n")
}

// addToSchema does nothing without a database, or after its overlay was discarded.
func (s *shop) addToSchema(database string, lines ...string) {
	if _, err := os.Stat(database); err == nil {
		s.writeText(database, "schema", strings.Join(append(s.schemaIn(database), lines...), "\n"))
	}
}

// hasMigrated reports whether a schema has the results of one of these migrations.
func hasMigrated(schema []string, migrations choice) bool {
	isMissing := func(line string) bool { return !slices.Contains(schema, line) }
	return slices.ContainsFunc(migrations, func(v version) bool { return !slices.ContainsFunc(v.lines(), isMissing) })
}

// upload stores a customer's file and lists it in the database, if the shop can do that now. While a
// trial keeps customers out, the write stands for the work of the services, and is not acknowledged.
func (s *shop) upload(running []*instance) {
	db := slices.IndexFunc(running, isOf(shopDB))
	worker := slices.IndexFunc(running, isOf(shopWorker))
	if db < 0 || worker < 0 {
		return
	}

	s.mirrors.mu.Lock()
	defer s.mirrors.mu.Unlock()
	listed, list := s.openWrites(running[db], "db")
	stored, store := s.openWrites(running[worker], "uploads")
	if list == nil || store == nil {
		return
	}
	if !slices.Equal(listed, stored) {
		s.fail("rule 7: the database lists the uploads %s, but %s exist", listed, stored)
	}

	number := s.uploads.Add(1)
	list(number)
	store(number)
	if t := s.step.trial; t != nil && s.reachable(running) {
		t.acknowledged = t.acknowledged.With(number)
	}
	if c := s.step.contest; c != nil && s.reachable(running) {
		c.acknowledged = c.acknowledged.With(number)
	}
}

// queueFile is in the worker's data. It has the job that is due at the worker's next start, if any.
const queueFile = "queue"

// queueJob returns a new job, or "" if the worker delivers none.
func (s *shop) queueJob() string {
	if !s.layout.Outgoing {
		return ""
	}
	job := "job " + s.unique()
	s.writeText(s.volume("uploads").dir, queueFile, job)
	return job
}

// deliverJob models a worker that drops its job if it cannot reach its server. The caller holds s.mu.
func (s *shop) deliverJob(i *instance) {
	if i.call() {
		s.delivered[s.readText(i.dataDir(), queueFile)]++
	}
	s.writeText(i.dataDir(), queueFile, "")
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

// latestOf returns the latest container of one of the shop's services.
func (s *shop) latestOf(service string) *instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest[service]
}

// instanceOf returns the latest container of a Pod, or nil.
func (s *shop) instanceOf(pod string) *instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.instances[pod]
}
