package agenttest

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/dev/testtier"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func packageOf(version string) *skeinv1.PackageInfo {
	return &skeinv1.PackageInfo{
		Name: "skein.deb", Sha256: fmt.Sprintf("%x", sha256.Sum256([]byte(version))), Size: int64(len(version)), Arch: runtime.GOARCH, Type: "deb", Version: version,
	}
}

func (p *apiClient) upload(ctx context.Context, info *skeinv1.PackageInfo, content string) error {
	stream, err := p.UploadPackage(ctx)
	if err != nil {
		return err
	}
	_ = stream.Send(&skeinv1.UploadPackageRequest{Package: info, Chunk: []byte(content)})
	return errOf(stream.CloseAndReceive())
}

func (p *apiClient) upgrade(ctx context.Context, id string, info *skeinv1.PackageInfo) error {
	if err := p.upload(ctx, info, info.GetVersion()); err != nil {
		return err
	}
	return errOf(p.StartUpgrade(ctx, &skeinv1.StartUpgradeRequest{Id: id, Packages: []*skeinv1.PackageInfo{info}, SettleSeconds: 20, TimeoutSeconds: 120}))
}

func (f *fleet) upgrade() {
	id := rand.Text()
	f.callAPI(func(ctx context.Context, p *apiClient) error { return p.upgrade(ctx, id, packageOf(nextBuild)) })
}

func (f *fleet) reboot(nodes ...string) {
	req := &skeinv1.StartRebootRequest{Id: rand.Text(), Nodes: nodes, TimeoutSeconds: 60}
	f.callAPI(func(ctx context.Context, p *apiClient) error { return errOf(p.StartReboot(ctx, req)) })
}

// refused checks the error of a call.
func (f *fleet) refused(want string, call func(context.Context, *apiClient) error) {
	p := f.newClient(0, f.leader())
	defer p.close()
	if err := call(f.t.Context(), p); !strings.Contains(errorText(err), want) {
		f.fail("got error %v, want %q", err, want)
	}
}

func (f *fleet) operation() *cluster.Operation {
	if op, _, _ := object.CurrentOperation(f.stores.latest()); op != nil {
		return op
	}
	return &cluster.Operation{}
}

// reach operates the hosts until the operation is in a phase. It calls each function at every step.
func (f *fleet) reach(phase cluster.OperationPhase, each ...func()) {
	f.eventually(10*time.Minute, "the operation is "+string(phase), func() string {
		f.operate()
		for _, do := range each {
			do()
		}
		op := f.operation()
		if raised := f.raisedFormats(); raised != nil && op.Reversible() {
			f.fail("the format was raised in the phase %s: %v", op.Status.Phase, raised)
		}
		if op.Status.Phase != phase && len(f.failed()) == 0 {
			return fmt.Sprintf("%+v", op.Status)
		}
		return ""
	})
}

// wantActions checks the actions since the last call, in any order.
func (f *fleet) wantActions(want string) {
	got := strings.Split(f.takeActions(), ", ")
	slices.Sort(got)
	if strings.Join(got, ", ") != want {
		f.fail("got the actions %q, want %q", got, want)
	}
}

func (f *fleet) wantStatus(want string) {
	f.callAPI(func(ctx context.Context, p *apiClient) error {
		resp, err := p.Status(ctx, &skeinv1.StatusRequest{})
		if err == nil && !strings.Contains(resp.GetText(), want) {
			return fmt.Errorf("the status lacks %q:\n%s", want, resp.GetText())
		}
		return err
	})
}

func (f *fleet) runningPods() (names []string) {
	for _, p := range decoded[corev1.Pod](f.stores.latest(), object.KindPod) {
		if isReady(p) && p.DeletionTimestamp == nil {
			names = append(names, fmt.Sprint(p.Spec.NodeName, "/", p.Name, "/", p.Status.ContainerStatuses[0].RestartCount))
		}
	}
	slices.Sort(names)
	return names
}

func (f *fleet) deploy(manifest []byte) {
	f.callAPI(func(ctx context.Context, p *apiClient) error {
		return errOf(p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: manifest}))
	})
	time.Sleep(5 * time.Second)
}

func TestClusterUpgrade(t *testing.T) {
	t.Parallel()
	inFleet(t, 1, 3, func(f *fleet) {
		f.deploy(deployment("web", 3, 1))
		pods := f.runningPods()
		n3 := f.machines[2]
		upgradeTo := func(info *skeinv1.PackageInfo) func(context.Context, *apiClient) error {
			return func(ctx context.Context, p *apiClient) error { return p.upgrade(ctx, rand.Text(), info) }
		}
		foreign, corrupt := packageOf(nextBuild), packageOf(nextBuild)
		foreign.Arch = "riscv64"
		corrupt.Version = "v1.1.1"
		f.refused("needs the .deb package for "+runtime.GOARCH, upgradeTo(foreign))
		f.refused("checksum mismatch", upgradeTo(corrupt))
		f.refused("v0.9.0 is older than v1.0.0", upgradeTo(packageOf("v0.9.0")))
		f.change(n3, func(h *fleetHost) { h.status.Spare = -1 << 20 })
		f.refused("node n3 needs 1", upgradeTo(packageOf(nextBuild)))
		f.change(n3, func(h *fleetHost) {
			h.status.Spare = 1 << 30
			h.forbidden = true
		})
		f.restartWithFormat(n3, 0)
		f.refused("SKEIN_FORBID_UPGRADES", upgradeTo(packageOf(nextBuild)))
		f.change(n3, func(h *fleetHost) {
			h.forbidden = false
			h.broken = true
		})
		f.restartWithFormat(n3, 0)

		f.upgrade()
		startReboot := func(ctx context.Context, p *apiClient) error {
			return errOf(p.StartReboot(ctx, &skeinv1.StartRebootRequest{Id: "other"}))
		}
		f.refused("a cluster upgrade is in progress", upgradeTo(packageOf("v1.2.0")))
		f.refused("a cluster upgrade is in progress", startReboot)
		f.reach(cluster.PhaseStopped)
		f.wantActions("install n2, install n3")
		f.wantStatus("the cluster upgrade has stopped: node n3: the agent exited")
		f.refused("an upgrade has stopped halfway", startReboot)

		f.change(n3, func(h *fleetHost) { h.broken = false })
		f.upgrade()
		f.reach(cluster.PhaseSettling)
		f.wantActions("install n1, install n3")
		abort := func(ctx context.Context, p *apiClient) error {
			return errOf(p.AbortUpgrade(ctx, &skeinv1.AbortOperationRequest{}))
		}
		time.Sleep(15 * time.Second) // an upgrade by hand raises the format by now
		f.callAPI(abort)
		f.reach(cluster.PhaseAborted)
		f.wantActions("revert n1, revert n2, revert n3")
		time.Sleep(3 * time.Second)

		f.upgrade()
		f.reach(cluster.PhaseDone)
		f.wantActions("install n1, install n2, install n3")
		time.Sleep(20 * time.Second)
		if len(f.raisedFormats()) != 3 {
			f.fail("the format was raised only on %v", f.raisedFormats())
		}
		f.refused("is final", abort)
		f.wantStatus("No problems found")
		if len(pods) != 3 || !slices.Equal(pods, f.runningPods()) {
			f.fail("the Pods changed from %v to %v", pods, f.runningPods())
		}
	})
}

func TestClusterReboot(t *testing.T) {
	t.Parallel()
	inFleet(t, 1, 3, func(f *fleet) {
		f.deploy(deployment("web", 3, 1))
		f.reboot()
		f.reach(cluster.PhaseDone, func() {
			pods := f.runningPods()
			onDeadHost := func(m *Machine) bool { return !m.poweredOn && strings.Contains(strings.Join(pods, " "), m.Name+"/") }
			if len(pods) < 3 || slices.ContainsFunc(f.machines, onDeadHost) {
				f.fail("the Pods during the reboot are %v", pods)
			}
		})
		f.wantActions("reboot n1, reboot n2, reboot n3")
		for i, pod := range f.runningPods() {
			if !strings.HasPrefix(pod, fmt.Sprint("n", i+1)) {
				f.fail("the Pods are not spread: %v", f.runningPods())
			}
		}

		f.deploy([]byte(`{apiVersion: v1, kind: Pod, metadata: {name: db, labels: {app: db}}, spec: {nodeName: n3, containers: [{name: main, image: "program:v1"}]}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: db}, spec: {minAvailable: 1, selector: {matchLabels: {app: db}}}}`))
		f.reboot("n3")
		f.wantStatus("a cluster reboot is in progress")
		f.reach(cluster.PhaseStopped)
		f.wantActions("")
		f.wantStatus("the disruption budget default/db does not allow stopping 1 Pod on node n3")

		f.change(f.machines[1], func(h *fleetHost) { h.broken = true })
		f.transfer(f.t.Context(), f.machines[0])
		f.reboot("n1", "n2")
		f.reach(cluster.PhaseStopped)
		f.wantActions("reboot n2")
		f.wantStatus("the cluster reboot has stopped: timed out after 60s: waiting for node n2 to return")
	})
}

func TestMaintenanceWindow(t *testing.T) {
	t.Parallel()
	inFleet(t, 1, 2, func(f *fleet) {
		opens := time.Now().UTC().Add(3 * time.Minute)
		req := &skeinv1.SetRebootWindowRequest{Window: "daily " + opens.Format("15:04-") + opens.Add(time.Hour).Format("15:04")}
		f.change(f.machines[0], func(h *fleetHost) { h.rebootRequired = true })
		f.callAPI(func(ctx context.Context, p *apiClient) error { return errOf(p.SetRebootWindow(ctx, req)) })
		time.Sleep(90 * time.Second)
		if f.operation().Spec.ID != "" {
			f.fail("a reboot started before the window")
		}
		f.reach(cluster.PhaseDone)
		f.wantActions("reboot n1")
	})
}

// unmovable has workloads of every kind that can run only on n1.
func unmovable() []byte {
	var manifests []string
	for name, head := range map[string]string{
		"surge":     "kind: Deployment, spec: {",
		"recreate":  "kind: Deployment, spec: {strategy: {type: Recreate}, ",
		"stopfirst": "kind: Deployment, spec: {replicas: 2, strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}, ",
		"set":       "kind: StatefulSet, spec: {replicas: 2, ",
		"replicas":  "kind: ReplicaSet, spec: {",
		"daemon":    "kind: DaemonSet, spec: {",
	} {
		manifests = append(manifests, fmt.Sprintf(`{apiVersion: apps/v1, metadata: {name: %[1]s}, %s selector: {matchLabels: {app: %[1]s}}, template: {
  metadata: {labels: {app: %[1]s}}, spec: {nodeSelector: {kubernetes.io/hostname: n1}, containers: [{name: main, image: "program:v1"}]}}}}`, name, head))
	}
	return []byte(strings.Join(manifests, "\n---\n"))
}

func TestSmallClusters(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]string{1: "install n1, reboot n1", 2: "install n1, install n2, reboot n1, reboot n2"} {
		inFleet(t, 1, size, func(f *fleet) {
			f.deploy(unmovable())
			if len(f.runningPods()) != 8 {
				f.fail("the running Pods are %v", f.runningPods())
			}
			f.upgrade()
			f.reach(cluster.PhaseDone)
			f.reboot()
			f.reach(cluster.PhaseDone)
			f.wantActions(want)
		})
	}
}

func TestOrdinaryAgentsRefuseHostActions(t *testing.T) {
	t.Parallel()
	inCluster(t, 1, func(c *Cluster) {
		f := &fleet{Cluster: c}
		f.refused("does not run as the systemd service", func(ctx context.Context, p *apiClient) error {
			return errOf(p.StartReboot(ctx, &skeinv1.StartRebootRequest{Id: "a"}))
		})
		f.refused("does not run as the systemd service", func(ctx context.Context, p *apiClient) error { return p.upgrade(ctx, "b", packageOf(nextBuild)) })
	})
}

// TestOperationsSurviveFaults injects a fault after every change to the progress of an operation, the
// first time that it occurs. Each node must still be taken down exactly once, and alone.
func TestOperationsSurviveFaults(t *testing.T) {
	t.Parallel()
	for seed := range uint64(testtier.Size(1, 1, 20)) {
		inFleet(t, seed, 3+int(seed%2), func(f *fleet) {
			seen := map[string]bool{}
			var undo func()
			var undoAt time.Time
			inject := func() {
				if undo != nil && time.Now().After(undoAt) {
					undo()
					undo = nil
				}
				op := f.operation()
				progress := op.Spec.Type + string(op.Status.Phase)
				for _, n := range op.Status.Nodes {
					progress += string(n.State)
				}
				if undo == nil && !seen[progress] && op.Active() && f.leader() != nil {
					seen[progress] = true
					undo = f.fault()
					undoAt = time.Now().Add(time.Duration(f.random.IntN(4000)) * time.Millisecond)
				}
			}
			var want []string
			for _, action := range []string{"install", "reboot"} {
				if action == "install" {
					f.upgrade()
					f.reach(cluster.PhaseRunning) // the only copy of the package must survive
				} else {
					f.reboot()
				}

				f.reach(cluster.PhaseDone, inject)
				if undo != nil {
					undo()
					undo = nil
				}
				for _, m := range f.machines {
					want = append(want, action+" "+m.Name)
				}
			}
			f.wantActions(strings.Join(want, ", "))
		})
	}
}

// fault crashes, pauses or isolates the leader or another agent, and returns how to undo that.
func (f *fleet) fault() (undo func()) {
	m := f.leader()
	if f.random.IntN(3) == 0 {
		m = f.up()[f.random.IntN(len(f.up()))]
	}
	switch f.random.IntN(3) {
	case 0:
		f.Pause(m)
		return f.heal
	case 1:
		for _, other := range f.machines {
			if other != m {
				f.net.Cut(m.addr.Addr(), other.addr.Addr())
			}
		}
		return f.heal
	}
	f.Kill(m)
	return func() {
		var stopped bool
		f.change(m, func(h *fleetHost) { stopped = h.action != "" && h.stopped })
		if !stopped {
			f.Start(m)
		}
	}
}
