package agenttest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/network/routing/routingtest"
	"github.com/skein-dev/skein/internal/dev/testtier"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// TestReleaseModel runs seeded histories of a Compose project through the real CLI and real agents,
// and compares the containers and the data with a model. README.md lists the rules that it checks.
func TestReleaseModel(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	runs := cmp.Or(*runsFlag, testtier.Size(0, 4, 40))
	if *seedFlag != 0 {
		runs = max(*runsFlag, 1)
	}

	for i := range runs {
		seed := cmp.Or(*seedFlag, *fromFlag+uint64(i))
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			inShopWith(t, seed, layoutOf(seed), func(s *shop) {
				for _, step := range s.randomHistory(seed) {
					if !s.violated() {
						step()
					}
				}
			})
			if t.Failed() {
				t.Logf("to reproduce: make sim-releases SEED=%d", seed)
			}
		})
	}
}

// randomHistory returns the steps of a seed. Half of the seeds of each cluster size have contests.
func (s *shop) randomHistory(seed uint64) []func() {
	switch seed % 8 {
	case 1, 4, 5, 7:
		random := rand.New(rand.NewPCG(seed, 4)) // the number of commands does not affect it
		next := func() { s.runContest(drawContest(random, s.layout)) }
		return []func(){next, next, next}
	}
	if s.layout.rehearses() {
		steps := []func(){s.randomRehearsal, s.randomStepBetweenRehearsals, s.randomRehearsal, s.randomRehearsal}
		if s.layout.hasDirectories() {
			steps = append(steps, s.randomReleaseWithDirectories, s.randomUndoWithDirectories)
		}
		return steps
	}
	return []func(){s.randomStep, s.randomStep, s.randomStep, s.randomStep, s.randomTrial, s.randomStep}
}

// A shop is a cluster with one Compose project, its users, and the model of that project.
type shop struct {
	*Cluster
	ctx      context.Context // ends with the history
	random   *rand.Rand
	dir      string
	registry *tagRegistry
	routers  map[*Machine]*routingtest.Process
	deaf     atomic.Pointer[Machine] // its router accepts no configuration
	boots    map[*Machine]int
	disks    map[*Machine]*hostDisk
	clients  map[*Machine]*apiClient
	layout   layout
	lateFlaw atomic.Pointer[lateFlaw]
	crashes  bool // broken services exit, instead of only failing their health checks

	owner, ci  shopUser // an administrator, and an editor of the shop's namespace
	commands   sync.WaitGroup
	lastClient netip.Addr
	source     checkout
	edits      int          // makes each edit unique
	uploads    atomic.Int64 // the number of the latest upload
	previews   int
	watch      trialWatch

	// The model, as of the end of the last step.
	releases   []*skeinv1.ReleaseInfo // newest first
	eras       map[int64]*era         // by release
	builds     []string               // that an unchanged image reference may keep
	replicas   int                    // of the web service
	failedUndo string                 // what the history reports about the last undo

	// mu guards the fields below and the step's fields against the programs. The history's
	// goroutine may read the fields that only it writes without mu.
	mu        sync.Mutex
	step      *step
	current   lineup               // as of the end of the last step
	instances map[string]*instance // by Pod UID
	migrated  version              // the migration that must not run again, if any
	latest    map[string]*instance // by service
	delivered map[string]int       // how often the outside server has received each job
	story     []string
	// alsoBreaks, if set, makes a starting container fail without a flaw in its version.
	alsoBreaks func(*instance) bool
	// nextSaveTime, if set, is how long the next container of the database writes after its stop signal.
	nextSaveTime time.Duration
}

// inShop deploys the shop to a new cluster, and then calls history. One seed in four has three
// nodes, and the others have one.
func inShop(t *testing.T, seed uint64, history func(*shop)) {
	t.Helper()
	inShopWith(t, seed, layout{}, history)
}

func inShopWith(t *testing.T, seed uint64, l layout, history func(*shop)) {
	t.Helper()
	name := fmt.Sprintf("releases-%d.trace", seed)
	dog := startWatchdog(t.Name(), tracePath(t, name), stuckAfter)
	defer dog.stop()

	var s *shop
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		s = newShop(ctx, t, seed)
		s.layout = l
		for i, m := range s.machines {
			s.storeDirectories(m, seed+uint64(i))
		}
		dog.events.Store(s.trace)
		s.open()
		if !s.violated() {
			history(s)
		}

		cancel()
		s.commands.Wait()
		for _, client := range s.clients {
			client.close()
		}
		s.Stop()
	})

	if failures := s.failed(); len(failures) > 0 {
		t.Errorf("%s\nsteps:\n%s", failures[0], strings.Join(s.story, "\n"))
		saveTrace(t, name, s.trace)
	}
}

func newShop(ctx context.Context, t *testing.T, seed uint64) *shop {
	t.Helper()
	s := &shop{
		Cluster:    emptyCluster(t, seed),
		ctx:        ctx,
		random:     rand.New(rand.NewPCG(seed, 3)),
		dir:        t.TempDir(),
		registry:   new(tagRegistry),
		routers:    map[*Machine]*routingtest.Process{},
		boots:      map[*Machine]int{},
		disks:      map[*Machine]*hostDisk{},
		clients:    map[*Machine]*apiClient{},
		lastClient: netip.MustParseAddr("10.1.0.0"),
		eras:       map[int64]*era{},
		replicas:   1,
		step:       &step{},
		current:    lineup{},
		latest:     map[string]*instance{},
		delivered:  map[string]int{},
		instances:  map[string]*instance{},
	}
	s.crashes = s.chance(30)
	for _, part := range shopParts {
		s.current[part] = choice{nil}
	}

	size := 1
	if seed%4 == 0 {
		size = 3
	}
	for i := range size {
		m := s.add(seed+uint64(i), s.dir)
		s.equip(m)
		s.clients[m] = s.newClient(i, m)
	}
	return s
}

// open starts the cluster and applies the first release.
func (s *shop) open() {
	s.form(len(s.machines))
	s.await("the cluster is healthy", s.settled)
	s.owner = shopUser{name: "owner", token: s.admin, dir: filepath.Join(s.dir, "owner")}
	if !s.layout.PlainFiles {
		s.mustRun(s.owner, "volume", "mirror", "--default")
	}

	s.source = checkout{
		Color:     "0",
		Port:      8000,
		Settle:    2 * time.Second,
		Mailer:    s.chance(50),
		Files:     map[string]string{"migrations/0.sql": "0", "shared.conf": "0", "conf.d/site": "0", "worker.conf": "0"},
		Modes:     map[string]string{"migrations": pickOne(s.random, "", ":ro"), "worker.conf": pickOne(s.random, "", ":ro")},
		Templates: s.chance(40),
		Layout:    s.layout,
	}
	if s.layout.rehearses() {
		s.source.Modes["worker.conf"] = "" // so that each release writes to a volume
	}
	s.source.App = s.newTag("app", "")
	s.source.DB = s.newTag("db", "")
	s.editTemplates()
	s.note("%d nodes; %+v", len(s.machines), s.source)

	var flags []string
	if s.layout.OnHost("db") || s.layout.OnHost("uploads") {
		flags = []string{"--allow"}
	}
	s.apply(s.owner, noMishap, flags...)
	s.ci = s.newUser("ci", "edit")
}

func (s *shop) newUser(name, role string) shopUser {
	token := s.mustRun(s.owner, "token", "create", "--role", role, "-n", shopName, "--quiet")
	return shopUser{name: name, token: token, dir: filepath.Join(s.dir, name)}
}

// note adds a line to the trace, and to the steps that a failure prints.
func (s *shop) note(format string, args ...any) {
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), s.dir+"/", "")
	s.trace.add("STEP", "%s", text)
	if s.violated() {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.story = append(s.story, fmt.Sprintf("%7.2f %s", s.trace.elapsed().Seconds(), text))
}

func (s *shop) chance(percent int) bool { return s.random.IntN(100) < percent }

func pickOne[T any](random *rand.Rand, options ...T) T { return options[random.IntN(len(options))] }

// shopTick is the interval of the customers' requests.
const shopTick = 100 * time.Millisecond

// pass lets time pass while customers use the shop.
func (s *shop) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && !s.violated(); {
		time.Sleep(min(shopTick, time.Until(end)))
		synctest.Wait()
		s.visit()
	}
}

// visit uses and checks the shop once. All other goroutines must be blocked.
func (s *shop) visit() {
	running := s.runningIn(shopName)
	s.watchRehearsal(running)
	s.upload(running)
	switch {
	case s.step.contest != nil:
		s.watchContest(running)
	case s.step.trial != nil:
		s.watchTrial(running)
	default:
		s.checkSite(running)
	}
}

// await waits until cond returns "". Otherwise, cond returns the reason for waiting.
func (s *shop) await(desc string, cond func() string) {
	for start := time.Now(); !s.violated(); s.pass(shopTick + time.Since(start)/5) {
		reason := cond()
		if reason == "" {
			return
		}
		if time.Since(start) > convergeTimeout {
			s.fail("expected that %s, but %s", desc, reason)
		}
	}
}
