package connect_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// nonVoter is the Consensus of a node that does not take part in Raft.
type nonVoter struct{ *apitest.Consensus }

func (nonVoter) Members() ([]consensus.Member, uint64, error) { return nil, 0, nil }

// fakeReplica is local state that was last up to date at a given time.
type fakeReplica struct {
	store *state.Store
	at    time.Time
}

func (k fakeReplica) Store() *state.Store { return k.store }

func (k fakeReplica) Contact() time.Time { return k.at }

// isolatedNonVoter returns a non-voter that can reach no other node. Its local state has its own
// Node and one Pod.
func isolatedNonVoter(t *testing.T, at time.Time) *apitest.World {
	w := apitest.Start(t)
	w.Consensus.SetLeader("")
	store := state.New()
	txn := &logv1.Txn{}
	for _, obj := range []object.Object{
		peer.NewNode("n1", "f1", netip.MustParseAddrPort("192.0.2.1:7373"), "node1", time.Now()),
		&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "mine", Namespace: "default", UID: "p1"}, Spec: corev1.PodSpec{NodeName: "n1"}},
	} {
		op, err := object.Put(obj, object.AnyVersion)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	if err := store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	w.Server.Cfg.Consensus = nonVoter{w.Consensus}
	w.Server.Store = w.Server.NewStore()
	w.Server.Cfg.Replica = fakeReplica{store, at}
	w.Root = w.Client(w.Server.SocketHandler(), "")
	return w
}

func TestIsolatedNonVoterServesLocalState(t *testing.T) {
	t.Parallel()
	w := isolatedNonVoter(t, time.Now().Add(-90*time.Second))
	out, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
	if err != nil {
		t.Fatal(err)
	}
	if age := out.GetAgeMs(); age < 90_000 || age > 120_000 || len(out.GetTable().GetRows()) != 1 {
		t.Errorf("got age %d ms and %d rows, want about 90 s and this node's one Pod", age, len(out.GetTable().GetRows()))
	}
	if !strings.Contains(out.GetNote(), "includes only its own Pods") {
		t.Errorf("note %q does not say that the list is incomplete", out.GetNote())
	}
	_, err = w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "deployments"})
	apitest.WantError(t, err, connect.CodeUnavailable, backend.ExitNoLeader)
	_, err = w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "pod", Name: "elsewhere"})
	apitest.WantError(t, err, connect.CodeUnavailable, backend.ExitNoLeader)
	_, err = w.Apply(apitest.WebManifest)
	apitest.WantError(t, err, connect.CodeUnavailable, backend.ExitNoLeader)

	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"no leader", "skeind recover", "other nodes unknown"} {
		if !strings.Contains(status.GetText(), want) {
			t.Errorf("status does not contain %q:\n%s", want, status.GetText())
		}
	}
}

func TestUnknownAge(t *testing.T) {
	t.Parallel()
	w := isolatedNonVoter(t, time.Time{})
	out, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "nodes"})
	if err != nil {
		t.Fatal(err)
	}
	if out.GetAgeMs() != -1 {
		t.Errorf("got age %d ms, want -1 because there was no contact since startup", out.GetAgeMs())
	}
}

func TestStatusShowsThrottles(t *testing.T) {
	w := apitest.New(t)
	since := time.Date(2026, 1, 2, 10, 0, 0, 0, time.UTC)
	w.Server.Cfg.Throttles = func() []backend.Throttle {
		return []backend.Throttle{{Name: "moves", Since: since, Until: since.Add(time.Minute), Open: true, Why: "40 Pods of lost nodes wait"}}
	}
	out, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{Json: true})
	if err != nil {
		t.Fatal(err)
	}
	if want := "Throttled: 40 Pods of lost nodes wait (since 10:00:00, until about 10:01:00)"; !strings.Contains(out.GetText(), want) {
		t.Errorf("status does not contain the line %q:\n%s", want, out.GetText())
	}
	if !strings.Contains(string(out.GetJson()), `"name": "moves"`) {
		t.Errorf("the JSON does not contain the throttle:\n%s", out.GetJson())
	}
}

func TestStatusShowsUnstoredDiskPressure(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Pressure = func() map[string]string {
		return map[string]string{string(object.NodeDiskReadOnly): "the disk of /data is read-only"}
	}
	out, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if want := "node n1 accepts no new Pods (DiskReadOnly): the disk of /data is read-only"; !strings.Contains(out.GetText(), want) {
		t.Errorf("status does not contain %q:\n%s", want, out.GetText())
	}
}

func TestSilentNodesAreNamedWithoutLeader(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n9", UID: "n9"}})
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "far", Namespace: "default", UID: "far"}, Spec: corev1.PodSpec{NodeName: "n9"}}
	pod.Status.Phase = corev1.PodRunning
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	w.Put(pod)
	for leader, ready := range map[string]string{"n1": "Pods:      1 of 1 ready\n", "": "Pods:      0 of 1 ready\n"} {
		w.Consensus.SetLeader(leader)
		status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		pods, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
		if err != nil {
			t.Fatal(err)
		}
		const silent = "no contact with n9"
		if !strings.Contains(status.GetText(), ready) || strings.Contains(status.GetText(), silent) != (leader == "") || strings.Contains(pods.GetNote(), silent) != (leader == "") {
			t.Errorf("leader %q: want n9 named as unreachable only without a leader; got note %q and status\n%s", leader, pods.GetNote(), status.GetText())
		}
	}
}
