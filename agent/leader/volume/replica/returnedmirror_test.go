package replica_test

import (
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/core"
)

// afterFailover runs a Pod with the claim "data", cuts its node's power and brings that node back as
// the mirror. The third of the three nodes is the leader, and has no copy.
func (m *mirrorNodes) afterFailover(change ...func(*appsv1.Deployment)) (primary, mirror string) {
	m.T.Helper()
	m.putMirroredClaim("data", nil)
	mirror, primary = m.deploy("data")
	for _, c := range change {
		m.EditDeployment("db", c)
	}
	m.run(10 * time.Second)

	m.PowerOff(mirror)
	m.run(20 * time.Second)
	m.Restore(mirror)
	m.run(10 * time.Second)
	m.Uncordon(m.Self)

	m.want("data", primary, mirror)
	m.wantPodOn(primary)
	return primary, mirror
}

// reportCondition makes a node report a condition until undo is called.
func (m *mirrorNodes) reportCondition(node string, condition corev1.NodeConditionType) (undo func()) {
	m.EditNode(node, func(n *corev1.Node) {
		n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: condition, Status: corev1.ConditionTrue})
	})
	return func() {
		m.EditNode(node, func(n *corev1.Node) {
			n.Status.Conditions = slices.DeleteFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == condition })
		})
	}
}

// wantFailover fails a node, and checks the prediction's text and the node of the Pod's replacement.
// It calls meanwhile before the leader has noticed the failure.
func (m *mirrorNodes) wantFailover(node string, meanwhile func(), predicted, actual string) {
	m.T.Helper()
	m.run(time.Second)
	wait := func(d time.Duration) {
		meanwhile()
		m.run(d)
	}

	got := m.FailAsPredicted(node, wait, 45*time.Second).GetWorkloads()[0].GetSummary()
	if want := "1 Pod moves to " + predicted + " after 2s"; got != want {
		m.T.Errorf("predicted %q, want %q", got, want)
	}
	m.wantPodOn(actual)
}

func useDatabasePort(d *appsv1.Deployment) {
	d.Spec.Template.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 5432, HostPort: 5432, Protocol: corev1.ProtocolTCP}}
}

func TestForecastForMirrorWithCondition(t *testing.T) {
	t.Parallel()
	for _, condition := range []corev1.NodeConditionType{core.NodeDiskSlow, corev1.NodeMemoryPressure} {
		t.Run(string(condition)+" clears", func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				primary, mirror := m.afterFailover()
				clearCondition := m.reportCondition(mirror, condition)
				m.wantFailover(primary, clearCondition, m.Self+" or "+mirror, mirror)
			})
		})
		t.Run(string(condition)+" lasts", func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				primary, mirror := m.afterFailover()
				m.reportCondition(mirror, condition)
				m.wantFailover(primary, func() {}, m.Self+" or "+mirror, m.Self)
			})
		})
	}
}

// A taint does not clear by itself, so the mirror's node is no alternative.
func TestForecastForMirrorWithConditionAndTaint(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.afterFailover()
		clearCondition := m.reportCondition(mirror, core.NodeDiskSlow)
		m.EditNode(mirror, func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "reserved", Effect: corev1.TaintEffectNoSchedule}}
		})
		m.wantFailover(primary, clearCondition, m.Self, m.Self)
	})
}

func TestForecastForMirrorWithTerminatingPod(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		preStopSeconds int64
		staysOnMirror  bool
	}{
		"exits before the failover": {2, true},
		"exits after the failover":  {20, false},
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				primary, mirror := m.afterFailover(useDatabasePort)
				m.Deploy("old", 1, "old:v1", useDatabasePort, func(d *appsv1.Deployment) {
					spec := &d.Spec.Template.Spec
					spec.NodeName = mirror
					spec.TerminationGracePeriodSeconds = new(int64(30))
					spec.Containers[0].Lifecycle = &corev1.Lifecycle{
						PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: tt.preStopSeconds}},
					}
				})
				m.run(5 * time.Second)
				m.EditDeployment("old", leadertest.Replicas(0))

				want := m.Self
				if tt.staysOnMirror {
					want = mirror
				}
				m.wantFailover(primary, func() {}, mirror+" or "+m.Self, want)
			})
		})
	}
}

// An exclusive Pod has no replacement yet when its volume fails over.
func TestExclusivePodLeavesMirrorThatCannotRunIt(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.afterFailover(leadertest.Exclusive)
		m.EditNode(mirror, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		m.wantFailover(primary, func() {}, m.Self, m.Self)
	})
}
