package connect_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestReadOnlyVoterDoesNotCount(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"n1", "n2", "n3"} {
		putNode(w, name, corev1.ConditionTrue, "")
	}
	n := nodeNamed(w, "n1") // the only voter here
	n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: core.NodeDiskReadOnly, Status: corev1.ConditionTrue})
	w.Put(n)
	if text := statusText(w); !strings.Contains(text, "tolerates no further failures; n1: its disk is read-only") {
		t.Errorf("want status to report the read-only disk of n1:\n%s", text)
	}
}

// threeUp reports three voters that are all alive in gossip.
type threeUp struct{ apitest.NoPeers }

func (threeUp) Health() map[string]backend.Health {
	up := backend.Health{State: "alive", Voter: true}
	return map[string]backend.Health{"n1": up, "n2": up, "n3": up}
}

func (threeUp) Votes(string) bool { return true }

func (threeUp) Client(string) skeinv1connect.PeerServiceClient { return intactPeer{} }

// intactPeer is a node that reports no damage of its Raft log.
type intactPeer struct {
	skeinv1connect.PeerServiceClient
}

func (intactPeer) Leader(context.Context, *skeinv1.LeaderRequest) (*skeinv1.LeaderResponse, error) {
	return &skeinv1.LeaderResponse{}, nil
}

// threeVoters returns a cluster of three voters. answered is the time at which n3 last responded to
// the leader. If reason is set, n3 has a DiskSlow condition with that reason.
func threeVoters(t *testing.T, answered time.Time, reason string) *apitest.World {
	t.Helper()
	w := apitest.Start(t)
	w.Server.Cfg.Peers = threeUp{}
	w.Consensus.OtherVoters = map[string]time.Time{"n2": time.Now().Add(time.Hour), "n3": answered}
	for _, name := range []string{"n1", "n2", "n3"} {
		putNode(w, name, corev1.ConditionTrue, "")
	}
	if reason != "" {
		slowDisk(w, "n3", reason)
	}
	return w
}

func slowDisk(w *apitest.World, node, reason string) {
	n := nodeNamed(w, node)
	n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: core.NodeDiskSlow, Status: corev1.ConditionTrue, Reason: reason})
	w.Put(n)
}

func TestUnresponsiveVoterDoesNotCount(t *testing.T) {
	t.Parallel()
	const (
		healthy      = "(tolerates the loss of 1 node)"
		unresponsive = "(tolerates no further failures; n3: it is not responding to the leader)"
	)
	recent, stale := time.Now().Add(time.Hour), time.Now().Add(-13*time.Second)
	for name, tt := range map[string]struct {
		answered     time.Time
		reason, want string
	}{
		"healthy voter":                  {recent, "", healthy},
		"slow disk":                      {recent, "DiskTrouble", healthy},
		"hung disk, log on another disk": {recent, core.ReasonDiskHangs, healthy},
		"hung disk with the log":         {stale, core.ReasonDiskHangs, "(tolerates no further failures; n3: its disk is hung)"},
		"no known cause":                 {stale, "", unresponsive},
		"never responded to this leader": {time.Time{}, "", unresponsive},
	} {
		t.Run(name, func(t *testing.T) {
			w := threeVoters(t, tt.answered, tt.reason)
			text := statusText(w)
			if !strings.Contains(text, tt.want) || strings.Contains(text, "node n3 is a voter but is not responding") != (tt.want == unresponsive) {
				t.Errorf("want %q in status:\n%s", tt.want, text)
			}
			_, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2", Force: true})
			if tt.want != healthy {
				apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
			} else if err != nil {
				t.Errorf("removing n2 failed although n1 and n3 are a quorum: %v", err)
			}
		})
	}
}

func TestStatusWithoutLeaderNamesHungDisk(t *testing.T) {
	t.Parallel()
	w := threeVoters(t, time.Time{}, core.ReasonDiskHangs)
	slowDisk(w, "n2", core.ReasonDiskHangs)
	w.Consensus.SetLeader("")
	if text := statusText(w); !strings.Contains(text, "(no quorum: too few voters are reachable and able to write; n2: its disk is hung, n3: its disk is hung)") {
		t.Errorf("want status to report the lost quorum and the hung disks:\n%s", text)
	}
}

func TestElectionIsNotLostQuorum(t *testing.T) {
	t.Parallel()
	for name, electing := range map[string]bool{"all voters are up": true, "the other voters are down": false} {
		w := threeVoters(t, time.Time{}, "")
		if !electing {
			w.Server.Cfg.Peers = apitest.NoPeers{}
		}
		w.Consensus.SetLeader("")

		status := statusText(w)
		if strings.Contains(status, "an election is in progress among 3 of 3 voters") != electing || strings.Contains(status, "skeind recover") == electing {
			t.Errorf("%s: got the status:\n%s", name, status)
		}
		for _, text := range []string{status, w.Server.ErrorText(t.Context(), backend.ErrNotLeader)} {
			if !strings.Contains(text, "no leader") || strings.Contains(text, "a majority of the voters is unreachable") == electing {
				t.Errorf("%s: got %q", name, text)
			}
		}
		if text := w.Server.ErrorText(t.Context(), backend.ErrNotLeader); strings.Contains(text, "electing") {
			t.Errorf("%s: the error promises an election, although it has not checked that the voters can vote: %s", name, text)
		}
	}
}

func TestRemoveOnlyVoterFails(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n1", corev1.ConditionTrue, "")
	remove := func(want, hint string) {
		t.Helper()
		_, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n1", Force: true})
		if info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe); !strings.Contains(err.Error(), want) || !strings.Contains(info.GetHint(), hint) {
			t.Errorf("RemoveNode() = %v with hint %q; want an error containing %q and a hint containing %q", err, info.GetHint(), want, hint)
		}
	}
	remove("the only node in the cluster", "skeind cleanup")
	putNode(w, "n2", corev1.ConditionTrue, "")
	remove("the only voter", "skein label node n1 skein.dev/voter=never")
}

func TestTerminatingPodOnLostNode(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n2", corev1.ConditionUnknown, object.ReasonNodeLost)
	now := metav1.Now()
	putWebPod(w, "db-0", func(p *corev1.Pod) {
		p.Spec.NodeName = "n2"
		p.DeletionTimestamp = &now
	})
	if text := statusText(w); !strings.Contains(text, "pod default/db-0 is terminating: its node n2 is lost") {
		t.Errorf("want status to report that the node of the terminating Pod is lost:\n%s", text)
	}
	_, lines := w.Await(&skeinv1.AwaitRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "db-0"}, Gone: true, TimeoutMs: 50})
	if text := strings.Join(lines, "\n"); !strings.Contains(text, "pod/db-0 is still terminating: its node n2 is lost") {
		t.Errorf("Await() printed %q, want it to report the lost node", text)
	}
}

func TestStatusReportsVolumeRemains(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n2", corev1.ConditionTrue, "")
	putNode(w, "n3", corev1.ConditionTrue, "")
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n3", UID: "v"}.Object()
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Quarantined: []storage.QuarantinedData{{Node: "n2", Name: "1", Generation: 1, Since: time.Now()}}}))
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	if text := statusText(w); !strings.Contains(text, `save that data with "skein volume backup data FILE -n default --remains n2"`) {
		t.Errorf("want status to suggest saving the leftover data on n2:\n%s", text)
	}
}

func TestExplainPodWithDataOnUnschedulableNode(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n3", corev1.ConditionTrue, "")
	n := nodeNamed(w, "n3")
	n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeMemoryPressure, Status: corev1.ConditionTrue})
	w.Put(n)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data-db-0", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n3", UID: "v"}.Object()
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	putWebPod(w, "db-0", func(p *corev1.Pod) {
		p.Spec.NodeName = ""
		p.Status = corev1.PodStatus{Phase: corev1.PodPending}
		p.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data-db-0"}}}}
	})
	text, err := w.Explain("pod", "db-0")
	if err != nil {
		t.Fatal(err)
	}
	wantText(w, text, "is not accepting Pods: ")
	wantText(w, text, "skein volume move data-db-0")

	n = nodeNamed(w, "n3")
	n.Status.Conditions[len(n.Status.Conditions)-1].Type = corev1.NodeDiskPressure
	w.Put(n)
	if text, err := w.Explain("pod", "db-0"); err != nil || strings.Contains(text, "is not accepting Pods") {
		t.Errorf("got %q, %v; a full disk does not keep a Pod from its data", text, err)
	}
}

func TestStatusReportsFailedCleanup(t *testing.T) {
	w := apitest.New(t)
	now := metav1.Now()
	putWebPod(w, "db-0", func(p *corev1.Pod) {
		p.Spec.NodeName = "n1"
		p.DeletionTimestamp = &now
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: core.ReasonFailedKillPod, Message: "device or resource busy"}}
	})
	const want = "node n1 cannot remove it and keeps trying: device or resource busy"
	pod := &skeinv1.ObjectRef{Kind: "pod", Name: "db-0"}
	explained, err := w.Explain("pod", "db-0")
	if err != nil {
		t.Fatal(err)
	}
	_, lines := w.Await(&skeinv1.AwaitRequest{Object: pod, Gone: true, TimeoutMs: 50})
	for name, text := range map[string]string{"status": statusText(w), "explain": explained, "wait": strings.Join(lines, "\n")} {
		if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
			t.Errorf("%s printed\n%s\nwant %q", name, text, want)
		}
	}
}
