package dockerguard

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/hostjobs"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const db = "shop-db-1"

// A world is the node n1 with a Docker engine. It is the guard's Host, Replica and leader.
type world struct {
	*testing.T
	*Guard
	engine *enginetest.Engine
	store  *state.Store
	synced chan struct{}

	daemon     atomic.Int64 // its PID
	hasSocket  atomic.Bool
	taken      atomic.Value // the last argument of SubnetsTaken, as a string
	skeinRuns  atomic.Bool
	leaderless atomic.Bool
	rebooted   atomic.Bool // no process of the engine's files is alive

	connections, polls, saves, wakes atomic.Int64

	bootAddresses atomic.Pointer[[]netip.Addr]

	mu     sync.Mutex
	record cluster.DockerProject
	killed []string // without the daemon
	jobs   []hostjobs.Job
}

func inWorld(t *testing.T, script func(*world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, engine: enginetest.New(t), store: state.New(), synced: make(chan struct{})}
		w.record = cluster.DockerProject{
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: cluster.DockerProjectName, UID: "record"},
			Spec:       dockerproject.Spec{Node: "n1", Name: "shop", EngineRoot: w.engine.RootDir},
		}
		w.daemon.Store(100)
		w.hasSocket.Store(true)
		w.Guard = New(Config{
			Node: "n1", Replica: w, Host: w, Report: w.report, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
			Runs:         func(context.Context, string) bool { return w.skeinRuns.Load() },
			Wake:         func(string) { w.wakes.Add(1) },
			SubnetsTaken: func(networks []string) { w.taken.Store(strings.Join(networks, " ")) },
		})
		script(w)
	})
}

// start runs the guard until the test ends.
func (w *world) start() {
	if !w.leaderless.Load() {
		close(w.synced)
	}

	var running sync.WaitGroup
	running.Go(func() { _ = w.Guard.Run(w.Context()) })
	w.Cleanup(running.Wait)
	synctest.Wait()
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *world) Store() *state.Store      { return w.store }
func (w *world) SyncedC() <-chan struct{} { return w.synced }
func (w *world) HasSocket() bool          { return w.hasSocket.Load() }

func (w *world) Save() error {
	w.saves.Add(1)
	return nil
}

func (w *world) Connect() *dockerengine.Client {
	w.connections.Add(1)
	return w.engine.Client()
}

func (w *world) DaemonPID() int {
	w.polls.Add(1)
	return int(w.daemon.Load())
}

func (w *world) IsAlive(id string, _ int) bool {
	return !w.rebooted.Load() && w.engine.Get(id).State.Running
}

func (w *world) Kill(id string, _ int) error {
	w.engine.Edit(id, func(c *dockerengine.Container) { c.State.Running = false })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.killed = append(w.killed, w.engine.Get(id).Name)
	return nil
}

func (w *world) Jobs([]hostjobs.Project) []hostjobs.Job {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.jobs
}

func (w *world) Listeners(pid int) ([]netip.AddrPort, error) {
	return []netip.AddrPort{netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(pid))}, nil
}

func (w *world) Dial(context.Context, int, string, string) (net.Conn, error) {
	return nil, errors.ErrUnsupported
}

func (w *world) edit(change func(*cluster.DockerProject)) (version uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()

	change(&w.record)
	version = w.store.Index() + 1
	op, err := object.Put(&w.record, object.AnyVersion)
	if err == nil {
		err = w.store.Apply(version, &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		w.Error(err)
	}
	return version
}

func (w *world) setPhase(phase dockerproject.Phase) (version uint64) {
	defer synctest.Wait()
	return w.edit(func(p *cluster.DockerProject) { p.Spec.Phase = phase })
}

func (w *world) report(_ context.Context, _ string, status *dockerproject.Status) error {
	if w.leaderless.Load() {
		return errors.New("no leader")
	}
	w.edit(func(p *cluster.DockerProject) { p.Status.Add(status) })
	return nil
}

func (w *world) status() dockerproject.Status {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.record.Status
}

// composeUp creates and starts the database with the policy "always".
func (w *world) composeUp() {
	w.engine.Add(enginetest.Compose("shop", "db"))
	synctest.Wait()
}

// hang makes the daemon stop responding until resume is called.
func (w *world) hang() (resume func()) {
	resumed := make(chan struct{})
	w.engine.Intercept(func(string) error {
		<-resumed
		return nil
	})
	resume = sync.OnceFunc(func() { close(resumed) })
	w.Cleanup(resume)
	return resume
}

func (w *world) expectHeld(reason string) {
	w.Helper()
	if err := w.Check("shop"); err == nil || !strings.Contains(err.Error(), reason) {
		w.Errorf("Check = %v, want a reason with %q", err, reason)
	}
}

func (w *world) expectOpen() {
	w.Helper()
	if err := w.Check("shop"); err != nil {
		w.Errorf("Check = %v, want nil", err)
	}
}

func (w *world) expectDisabled() {
	w.Helper()
	if c := w.engine.Get(db); c.State.Running || c.HostConfig.RestartPolicy.Name != "no" {
		w.Errorf("the container is %s with the policy %s", c.State.Status, c.HostConfig.RestartPolicy.Name)
	}
}

func (w *world) expectKilled(want ...string) {
	w.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.killed, want) {
		w.Errorf("killed %q, want %q", w.killed, want)
	}
}

func TestOnlyTheOwnerRuns(t *testing.T) {
	for phase, want := range map[dockerproject.Phase]struct{ skein, docker bool }{
		dockerproject.InStopping:  {docker: true},
		dockerproject.InImporting: {},
		dockerproject.InStarting:  {skein: true},
		dockerproject.Moved:       {skein: true},
		dockerproject.OutWriting:  {},
		dockerproject.Returned:    {docker: true},
	} {
		t.Run(string(phase), func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.start()
				w.setPhase(phase)
				w.composeUp()
				other := w.engine.Add(enginetest.Compose("blog", "db"))
				pass(time.Second)

				if err := w.Check("shop"); (err == nil) != want.skein {
					w.Errorf("Check = %v", err)
				}
				if running := w.engine.Get(db).State.Running; running != want.docker {
					w.Errorf("Docker's container runs = %v", running)
				}
				if !w.engine.Get(other).State.Running || w.Check("blog") != nil {
					w.Error("another project is affected")
				}
			})
		})
	}
}

func TestSecondWriterIsKilledWithoutAShutdown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.engine.OnSignal(func(_ *dockerengine.Container, signal string) bool {
			w.Errorf("the container got the signal %s, and would write its state", signal)
			return true
		})
		w.skeinRuns.Store(true)
		w.start()
		w.setPhase(dockerproject.Moved)

		w.composeUp()
		w.expectKilled(db)
		w.expectDisabled()
		w.expectOpen()

		status := w.status()
		if diff := cmp.Diff([]dockerproject.Stop{{Container: db, At: time.Now(), Overlapped: true}}, status.Stops); diff != "" {
			w.Error(diff)
		}
		if len(status.Disabled) != 1 || status.Disabled[0].Restart.Name != "always" {
			w.Errorf("the policy is not recorded: %+v", status.Disabled)
		}
	})
}

func TestContainerWithItsImagesLabelsIsLeftAlone(t *testing.T) {
	inWorld(t, func(w *world) {
		addWorker := func(name string) {
			c := enginetest.Compose("shop", "db")
			c.Name = name
			c.Config.Labels = map[string]string{dockerengine.LabelProject: "shop", dockerengine.LabelService: "db"}
			w.engine.Add(c)
		}
		addWorker("earlier")
		w.skeinRuns.Store(true)
		w.setPhase(dockerproject.Moved)
		w.start()
		addWorker("later")
		pass(time.Hour)

		for _, name := range []string{"earlier", "later"} {
			if c := w.engine.Get(name); !c.State.Running || !c.HostConfig.RestartPolicy.IsAlways() {
				w.Errorf("%s is %s, with the policy %s", name, c.State.Status, c.HostConfig.RestartPolicy.Name)
			}
		}
	})
}

func TestSoleWriterMaySaveItsData(t *testing.T) {
	inWorld(t, func(w *world) {
		w.engine.OnSignal(func(*dockerengine.Container, string) bool { return false })
		w.composeUp()
		w.setPhase(dockerproject.Moved)
		w.expectHeld(db + " runs in Docker") // before the guard has started

		w.start()
		pass(30 * time.Second)
		w.expectHeld(db + " runs in Docker")

		wakes := w.wakes.Load()
		w.engine.Edit(db, func(c *dockerengine.Container) { c.State.Running = false })
		synctest.Wait()
		w.expectKilled()
		w.expectDisabled()
		w.expectOpen()
		if stops := w.status().Stops; len(stops) != 1 || stops[0].Overlapped || w.wakes.Load() == wakes {
			w.Errorf("got the stops %+v, or no Pod was woken", stops)
		}
	})
}

func TestStartInProgressCountsAsRunning(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start()
		w.setPhase(dockerproject.Moved)
		done, err := w.Begin("shop")
		if err != nil {
			w.Fatal(err)
		}
		defer done()

		w.composeUp()
		w.expectKilled(db)
	})
}

// afterPowerCut leaves the files of a container that ran with the policy "always".
func (w *world) afterPowerCut() {
	w.composeUp()
	w.rebooted.Store(true)
	w.daemon.Store(0)
	w.setPhase(dockerproject.Moved)
}

func TestPodsWaitForDockerAtBoot(t *testing.T) {
	inWorld(t, func(w *world) {
		w.afterPowerCut()
		resume := w.hang()
		w.start()
		pass(10 * time.Second)
		w.expectHeld("would start with Docker")

		// The daemon starts its containers before it responds.
		w.daemon.Store(200)
		w.rebooted.Store(false)
		pass(5 * time.Second)
		w.expectHeld("runs in Docker")

		resume()
		pass(2 * time.Second)
		w.expectKilled()
		w.expectDisabled()
		w.expectOpen()
		if failure := w.status().Failure; failure != "" {
			w.Errorf("the failure remains: %s", failure)
		}
	})
}

func TestDisabledDockerIsNotStarted(t *testing.T) {
	inWorld(t, func(w *world) {
		w.afterPowerCut()
		w.start()
		pass(bootTimeout)

		w.expectOpen()
		if _, err := w.EngineID(w.Context()); err == nil || w.connections.Load() > 0 {
			w.Errorf("EngineID = %v after %d connections to the socket", err, w.connections.Load())
		}
	})
}

func TestRemovedDockerDelaysNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.afterPowerCut()
		w.hasSocket.Store(false)
		w.expectOpen()
	})
}

func TestStoppingDaemonGetsNoConnection(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start()
		w.setPhase(dockerproject.Moved)
		w.engine.Close()
		pass(time.Minute)
		if n := w.connections.Load(); n != 1 {
			w.Errorf("got %d connections, want only the first", n)
		}
		w.expectOpen()

		w.engine = enginetest.NewIn(w.engine.RootDir)
		w.Cleanup(w.engine.Close)
		w.daemon.Store(200)
		pass(pollInterval)
		w.composeUp()
		w.expectDisabled()
	})
}

func TestHungDaemon(t *testing.T) {
	inWorld(t, func(w *world) {
		w.hang()
		w.skeinRuns.Store(true)
		w.start()
		w.setPhase(dockerproject.Moved)
		w.expectOpen()

		w.composeUp()
		pass(pollInterval)
		w.expectKilled(db)

		pass(bootTimeout)
		w.expectOpen()
	})
}

func TestContainerThatOutlivesItsDaemonIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.composeUp()
		w.daemon.Store(0) // as with live-restore
		w.start()
		w.setPhase(dockerproject.Moved)
		pass(2 * bootTimeout)

		w.expectHeld(db + " runs in Docker")
		if failure := w.status().Failure; !strings.Contains(failure, db) {
			w.Errorf("the failure is %q", failure)
		}

		w.engine.Edit(db, func(c *dockerengine.Container) { c.State.Running = false })
		pass(2 * pollInterval)
		w.expectOpen()
		if failure := w.status().Failure; failure != "" {
			w.Errorf("the failure remains: %s", failure)
		}
	})
}

func TestDaemonAnswersForUnreadableFiles(t *testing.T) {
	inWorld(t, func(w *world) {
		w.record.Spec.EngineRoot = w.TempDir()
		w.composeUp()
		w.start()
		w.setPhase(dockerproject.Moved)
		w.expectDisabled()

		w.engine.Edit(db, func(c *dockerengine.Container) { c.State.Running = true })
		synctest.Wait()
		w.expectDisabled()
	})
}

func TestGuardNeedsNoLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		w.leaderless.Store(true)
		w.skeinRuns.Store(true)
		w.setPhase(dockerproject.Moved)
		w.start()
		pass(syncTimeout)

		w.composeUp()
		w.expectDisabled()

		w.leaderless.Store(false)
		pass(reportInterval)
		if status := w.status(); len(status.Stops) != 1 || len(status.Disabled) != 1 {
			w.Errorf("the leader got %+v", status)
		}
	})
}

func TestIdleGuardDoesNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.composeUp()
		w.start()
		w.setPhase(dockerproject.Returned)
		w.edit(func(p *cluster.DockerProject) { p.Spec.Node = "n2" })
		w.setPhase(dockerproject.Moved)
		pass(time.Hour)

		w.expectOpen()
		if w.polls.Load()+w.connections.Load() > 0 {
			w.Errorf("got %d polls and %d connections", w.polls.Load(), w.connections.Load())
		}
	})
}

func TestAwaitOutlastsAStart(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start()
		w.setPhase(dockerproject.Moved)
		done, err := w.Begin("shop")
		if err != nil {
			w.Fatal(err)
		}
		version := w.setPhase(dockerproject.OutStopping)
		if _, err := w.Begin("shop"); err == nil {
			w.Error("another container may start")
		}

		began := time.Now()
		time.AfterFunc(time.Second, done)
		err = w.Await(w.Context(), version, []string{"shop"})
		if err != nil || time.Since(began) < time.Second || w.saves.Load() != 1 {
			w.Errorf("Await = %v after %v and %d saves", err, time.Since(began), w.saves.Load())
		}
	})
}

func TestHandoverEndsAStop(t *testing.T) {
	inWorld(t, func(w *world) {
		w.engine.OnSignal(func(*dockerengine.Container, string) bool { return false })
		w.composeUp()
		w.start()
		w.setPhase(dockerproject.OutWriting)

		version := w.setPhase(dockerproject.OutStarting)
		if err := w.Await(w.Context(), version, []string{"shop"}); err != nil {
			w.Fatal(err)
		}
		pass(2 * stopTimeout)
		if diff := cmp.Diff([]string{"stop " + db}, w.engine.Calls()); diff != "" {
			w.Errorf("the guard has acted after the handover: %s", diff)
		}
	})
}

func TestOnlyListedContainersCanBeExamined(t *testing.T) {
	inWorld(t, func(w *world) {
		web := enginetest.Compose("shop", "web")
		web.State.Pid = 80
		id := w.engine.Add(web)
		task := enginetest.Compose("shop", "task")
		task.Config.Labels[dockerengine.LabelOneOff] = "True"
		w.engine.Add(task)
		other := w.engine.Add(enginetest.Compose("blog", "web"))
		w.setPhase(dockerproject.InPreparing)

		found, err := w.Containers(w.Context(), "shop")
		if err != nil || len(found) != 1 || found[0].GetUid() != uidPrefix+id {
			w.Fatalf("Containers = %v, %v", found, err)
		}
		if _, err := w.Containers(w.Context(), "blog"); err == nil {
			w.Error("a project without a record is listed")
		}

		sandboxes := Sandboxes{Guard: w.Guard}
		if listeners, err := sandboxes.Listeners(uidPrefix + id); err != nil || listeners[0].Port() != 80 {
			w.Errorf("Listeners = %v, %v", listeners, err)
		}
		if _, err := sandboxes.Dial(w.Context(), uidPrefix+other, "tcp", "127.0.0.1:80"); !errors.Is(err, fs.ErrNotExist) {
			w.Errorf("Dial of another project's container = %v", err)
		}
	})
}

func TestKillSparesAProcessWithAReusedID(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "cat")
	input, err := cmd.StdinPipe()
	if err := errors.Join(err, cmd.Start()); err != nil {
		t.Fatal(err)
	}

	err = Local{}.Kill(strings.Repeat("a", 64), cmd.Process.Pid)
	if err := errors.Join(err, input.Close(), cmd.Wait()); err != nil {
		t.Errorf("a process outside the container: %v", err)
	}
}
